// Optional improvements of the todo pages: check lengths before sending, explain a wait, and keep the scroll position.

// `maxlength` would cut a paste silently, and counts an emoji twice.
for (const field of document.querySelectorAll("[data-most]")) {
  field.addEventListener("input", () => {
    const length = [...field.value].length, most = Number(field.dataset.most);
    field.setCustomValidity(length > most ? `At most ${most} characters fit here; this text has ${length}.` : "");
  });
}

const wait = document.querySelector("#wait");
let timer;

function endWait() {
  clearInterval(timer);
  wait.textContent = "";
}

window.navigation?.addEventListener("navigate", (event) => {
  endWait();
  if (event.destination.sameDocument) return;
  const verb = event.formData ? "Saving…" : "Loading…", began = performance.now();
  if (event.formData) wait.textContent = verb;
  timer = setInterval(() => {
    const seconds = Math.round((performance.now() - began) / 1000);
    wait.textContent = `${verb} ${seconds} s. During a failover, requests wait for the new primary.`;
  }, 2000);
  event.signal.addEventListener("abort", endWait);
});
addEventListener("pagehide", endWait);

// The server focuses the todo that the user comes back to. Put it at the height at which the user left it.
document.querySelector(".todos")?.addEventListener("click", (event) => {
  const row = event.target.closest("li");
  if (row) sessionStorage.left = JSON.stringify({ id: row.dataset.id, top: row.getBoundingClientRect().top });
});
const focused = document.querySelector(".todos [autofocus]"), left = JSON.parse(sessionStorage.left ?? "null");
if (focused && left?.id === new URLSearchParams(location.search).get("at")) {
  focused.focus({ preventScroll: true });
  scrollBy(0, focused.getBoundingClientRect().top - left.top);
  delete sessionStorage.left;
}
