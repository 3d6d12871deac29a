/** The longest delay that the runtimes' timers support. */
export const timerMaxMs = 2 ** 31 - 1;
