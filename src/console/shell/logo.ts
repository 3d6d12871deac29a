const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32">
<rect width="32" height="32" rx="8" fill="#0d9488"/>
<path d="M8 10h16M8 16h11M8 22h6" stroke="#fff" stroke-width="3" stroke-linecap="round"/></svg>`;

/** The build also makes it the icon of the browser's tab. */
export const logoUrl: string = `data:image/svg+xml,${encodeURIComponent(svg)}`;
