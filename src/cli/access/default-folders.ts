/** Where `tailrace certs` keeps its files. */
export const defaultFolder = "./certs";
/** The default of `tailrace serve --data`. */
export const defaultDataFolder = "./data";
