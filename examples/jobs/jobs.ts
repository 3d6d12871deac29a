import { connect, json } from "tailrace/client";

export const tailrace = connect(process.env.TAILRACE_SERVER ?? "http://127.0.0.1:8400");
export const jobs = tailrace.stream("jobs", { codec: json<{ task: string; file: string }>() });
