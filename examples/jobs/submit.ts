import { jobs } from "./jobs.ts";

const [task, ...files] = process.argv.slice(2);
for (const file of files) {
  const { offset } = await jobs.append({ task, file }, { key: file });
  console.log(`stored ${task} ${file} at ${offset}`);
}
