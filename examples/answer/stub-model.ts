// stub-model.ts
/** A stub in place of a language model: it always says the same, word by word. */
export function stubModel(): ReadableStream<string> {
  const words = "Each word is on two disks before you see it.".split(" ");
  return new ReadableStream({
    async pull(controller) {
      await new Promise((resolve) => setTimeout(resolve, 500));
      controller.enqueue(`${words.shift()} `);
      if (words.length === 0) controller.close();
    },
  });
}
