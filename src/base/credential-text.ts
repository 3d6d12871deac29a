/**
 * Undoes what environment files, shells and secret stores do to keys, tokens and certificates: they add quotes, write
 * line breaks as `\n`, and escape the quotes of JSON.
 * @module
 */

/** `\s` includes the byte-order mark. */
const padding = /^\s+|(\s|\\+[rn])+$/g;

/** Removes the spaces, final line breaks and one pair of quotes around a value. */
export function bareValue(text: string): string {
  return text
    .replace(padding, "")
    .replace(/^(["'`])(.*)\1$/s, "$2")
    .replace(padding, "");
}

/** Restores the text of a JSON object. The values of its strings don't change. */
export function bareJson(text: string): string {
  const bare = bareValue(text);
  const unescaped = /^[^"]*\\"/.test(bare) ? bare.replace(/\\(["\\/])/g, "$1") : bare;
  return unescaped.replace(/("(?:\\.|[^"\\])*")|\\+[rnt]/g, "$1");
}

/** Restores the lines of each complete PEM block. */
export function barePem(text: string): string {
  return text
    .replace(/\\+[rn]/g, "\n")
    .replace(/(-----BEGIN [\w ]+-----)([\w+/=\s]*)(-----END [\w ]+-----)/g, (_, begin, base64: string, end) => {
      return `\n${begin}\n${base64.replace(/\s/g, "").replace(/.{1,64}/g, "$&\n")}${end}\n`;
    });
}
