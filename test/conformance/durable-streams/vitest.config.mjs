export default {
  root: import.meta.dirname,
  test: {
    include: ["cases.ts"],
    cache: false,
    // Some cases create dozens of streams, which takes more than the default 5 s on a busy machine.
    testTimeout: 30_000,
  },
};
