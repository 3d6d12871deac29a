// Lets the page load without a network. The outbox itself needs no service worker.
const files = ["/", "/page.js", "/nodes"];

self.addEventListener("install", (event) => {
  event.waitUntil(caches.open("chat").then((cache) => cache.addAll(files)));
});

self.addEventListener("fetch", (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin !== location.origin || !files.includes(pathname)) return;
  event.respondWith(fetch(event.request).catch(() => caches.match(pathname)));
});
