export default {
  root: import.meta.dirname,
  test: {
    include: ["cases.ts"],
    cache: false,
    // The default is 5 s. Two cases wait until a long poll times out, and others create dozens of streams.
    testTimeout: 30_000,
  },
};
