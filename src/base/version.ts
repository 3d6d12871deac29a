/** Duplicates package.json, which the executable can't read. A test compares the two. */
export const version = "0.5.0";
