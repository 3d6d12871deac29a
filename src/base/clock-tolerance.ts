/** The clocks of synchronized machines differ by less than this. */
export const clockToleranceMicros = 60e6;
