// Sends forms without losing their input, keeps the page current, and shows times in the local zone.
// All markup comes from the server, which escapes every value.

const main = document.querySelector("main");
const timeFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const page = (location.pathname + location.search).slice(new URL(document.baseURI).pathname.length);

/** Shows times in the local zone, and labels cells for narrow screens. @param {ParentNode} root */
function localize(root) {
  for (const cell of root.querySelectorAll("td")) {
    cell.dataset.label = cell.closest("table")?.rows[0].cells[cell.cellIndex]?.textContent ?? "";
  }
  for (const time of root.querySelectorAll("time")) {
    time.title = time.textContent ?? "";
    time.textContent = timeFormat.format(new Date(time.dateTime));
  }
}

/** @param {string} html */
function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  localize(template.content);
  return template.content;
}

/** Whether a node was added or kept by this script, and so is missing in the server's markup. @param {Node} node */
function isLocal(node) {
  return node instanceof Element && node.matches("[data-keep], [data-local]");
}

/** Disables the controls of a card that needs no answer any more. @param {HTMLElement} card */
function retire(card) {
  card.dataset.gone = "";
  for (const controls of card.querySelectorAll(":scope > form, :scope > .answers")) controls.setAttribute("inert", "");
}

/** @param {Node} node */
function keyOf(node) {
  return node.nodeName + (node instanceof Element ? `#${node.getAttribute("id") ?? ""}` : "");
}

/**
 * Changes the children of `old` into those of `next`. Elements are reused, so focus, typed text and open sections survive.
 * @param {Node} old
 * @param {Node} next
 */
function morph(old, next) {
  const unused = [...old.childNodes];
  const wanted = [...next.childNodes];
  const matches = wanted.map((node) => {
    const index = unused.findIndex((known) => keyOf(known) === keyOf(node) && !(known instanceof Element && known.matches("[data-local]")));
    return index < 0 ? undefined : unused.splice(index, 1)[0];
  });
  for (const node of unused) {
    if (!isLocal(node)) node.remove();
    else if (node instanceof HTMLElement && node.matches("[data-keep]")) retire(node);
  }
  let position = old.firstChild;
  wanted.forEach((node, index) => {
    const match = matches[index];
    while (position && unused.includes(position)) position = position.nextSibling;
    if (match && match === position) position = match.nextSibling;
    else old.insertBefore(match ?? node, position);
    if (match instanceof Element && node instanceof Element) {
      for (const name of new Set([...match.getAttributeNames(), ...node.getAttributeNames()])) {
        const value = node.getAttribute(name);
        if (name === "open" || name === "aria-busy" || value === match.getAttribute(name)) continue;
        if (value === null) match.removeAttribute(name);
        else match.setAttribute(name, value);
      }
      morph(match, node);
    } else if (match && match.nodeValue !== node.nodeValue) {
      match.nodeValue = node.nodeValue;
    }
  });
}

/**
 * Shows a problem at the start of an element, in place of the previous one.
 * @param {Element} parent
 * @param {Node | string} [problem]
 */
function report(parent, problem) {
  parent.querySelector(":scope > [data-local]")?.remove();
  if (!problem) return;
  const box = document.createElement("div");
  box.dataset.local = "";
  if (typeof problem === "string") Object.assign(box, { className: "problem", role: "alert" });
  box.append(problem);
  parent.prepend(box);
  return box;
}

/** @param {HTMLFormElement} form @param {HTMLElement | null} submitter */
async function send(form, submitter) {
  const data = new FormData(form, submitter);
  const chooser = form.querySelector("input[type=file]");
  if (chooser instanceof HTMLInputElement) {
    const limit = Number(chooser.dataset.bytesMax);
    const bytes = [...(chooser.files ?? [])].reduce((sum, file) => sum + file.size, 0);
    if (bytes > limit) return `The documents exceed ${limit / 2 ** 20} MiB. Choose fewer, or submit them with anthill run.`;
  }
  const body = chooser ? data : new URLSearchParams([...data].map(([name, value]) => [name, String(value)]));
  const response = await fetch(form.getAttribute("action") ?? "", { method: "POST", body, headers: { accept: "application/json" } });
  const answer = await response.json();
  if (answer.signed_out) return "Your session has ended. Copy what you typed, then reload the page to sign in.";
  if (answer.problem) return parse(answer.problem);
  sessionStorage.setItem("notice", answer.notice);
  const target = new URL(answer.location, location.href);
  const card = form.closest("[data-keep]");
  if (card instanceof HTMLElement && form.querySelector("[name=then]") === null) {
    // Other cards may hold typed text, so the page is not reloaded.
    retire(card);
    card.tabIndex = -1;
    // The user may be typing in another card by now.
    if (document.activeElement === document.body || card.contains(document.activeElement)) card.focus({ preventScroll: true });
    showNotice();
  } else if (target.pathname + target.search === location.pathname + location.search) location.reload();
  else location.assign(target);
}

let noticeTimer = 0;
function showNotice() {
  const notice = document.getElementById("notice");
  if (!notice) return;
  notice.textContent = sessionStorage.getItem("notice");
  sessionStorage.removeItem("notice");
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => (notice.textContent = ""), 4000 + 100 * notice.textContent.length);
}

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement) || form.method !== "post") return;
  event.preventDefault();
  if (form.ariaBusy) return;
  form.ariaBusy = "true";
  // Removing the previous problem on the response would move the button that the user presses next.
  report(form);
  const problem = await send(form, event.submitter).catch(() => "The daemon did not respond. Check whether the change took effect, then retry.");
  form.ariaBusy = null;
  report(form, problem)?.scrollIntoView({ block: "nearest" });
});

/** Follows the page while it is visible, so that hidden tabs hold no connection. @param {HTMLElement} status @param {HTMLElement} content */
function follow(status, content) {
  /** @type {EventSource | undefined} */
  let source;
  let retry = 0;
  /** @param {string} state */
  const show = (state) => {
    if (status.dataset.state !== state) status.textContent = status.dataset.state = state;
  };
  const connect = () => {
    source?.close();
    clearTimeout(retry);
    if (document.hidden) return;
    source = new EventSource(`live?${new URLSearchParams({ page })}`);
    source.onmessage = (event) => {
      const update = JSON.parse(event.data);
      if (update.signed_out) {
        source?.close();
        report(content, "Your session has ended. Reload the page to sign in.");
      } else {
        report(content, update.problem && parse(update.problem));
      }
      show(update.html ? "Live" : "Out of date");
      if (!update.html) return;
      morph(content, parse(update.html));
      document.title = `${update.title} · anthill`;
    };
    source.onerror = () => {
      source?.close();
      show("Out of date");
      report(content, "This page is out of date. It reconnects by itself; if this message stays, reload it.");
      retry = setTimeout(connect, 3000);
    };
  };
  show("Connecting");
  document.addEventListener("visibilitychange", connect);
  addEventListener("beforeunload", () => {
    source?.close();
    retry = setTimeout(connect, 3000);
  });
  connect();
}

function useLink() {
  const form = document.getElementById("link");
  const field = form?.querySelector("[name=link]");
  if (!(form instanceof HTMLFormElement && field instanceof HTMLInputElement) || location.hash.length < 20) return;
  field.value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname + location.search);
  form.hidden = false;
  if ("automatic" in form.dataset) form.requestSubmit();
}

localize(document);
showNotice();
useLink();
addEventListener("hashchange", useLink);
const status = document.getElementById("live");
if (status && main) follow(status, main);
