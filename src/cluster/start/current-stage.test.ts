import assert from "node:assert/strict";
import { test } from "node:test";
import { catalogueOf } from "../../../test/support/catalogue-of.ts";
import { NotLeaderError } from "../../replica/replica-errors.ts";
import { archiveFeature } from "../../wire/features.ts";
import { CurrentStage } from "./current-stage.ts";

test("a node that doesn't serve yet may use only the features that its catalogue lists", async () => {
  const current = new CurrentStage();
  await assert.rejects(current.useFeature(archiveFeature, "Cannot archive"), NotLeaderError);
  const routing = { node: "a", routed: {}, streams: { catalogue: catalogueOf([], [archiveFeature]) } };
  current.reach(routing);
  await current.useFeature(archiveFeature, "Cannot archive");
  await assert.rejects(current.useFeature("forks", "Cannot fork"), NotLeaderError);
});
