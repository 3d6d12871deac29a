/** Reports each call of a method, on any instance in this process, until the returned function is called. */
export function watchCalls<T extends object>(
  prototype: T,
  name: keyof T,
  called: (args: unknown[], result: unknown) => void,
): () => void {
  const original = prototype[name] as (...args: unknown[]) => unknown;
  const watched = function (this: T, ...args: unknown[]) {
    const result = original.apply(this, args);
    called(args, result);
    return result;
  };
  Object.assign(prototype, { [name]: watched });
  return () => void Object.assign(prototype, { [name]: original });
}
