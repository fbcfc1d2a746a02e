// Builds and updates elements. Strings always become text nodes; the CSP forbids every API that parses HTML.

const FOCUSABLE = "a, button, [tabindex]";

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string | Partial<HTMLElementTagNameMap[Tag]>} properties A string is the class name.
 * @param {Child[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function h(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  element.append(...flatten(children));
  Object.assign(element, typeof properties === "string" ? { className: properties } : properties);
  return element;
}

/** @param {Child} child @returns {(Node | string)[]} */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  if (child === null || child === undefined || child === false || child === "") return [];
  return [child instanceof Node ? child : String(child)];
}

/** @param {Element} parent @param {Child[]} children */
export function fill(parent, ...children) {
  parent.replaceChildren(...flatten(children));
}

/** Like `fill`, for periodic updates: keeps the focus, scroll positions, and text that is being selected. @param {Element} parent @param {Child[]} children */
export function refresh(parent, ...children) {
  const next = /** @type {Element} */ (parent.cloneNode());
  fill(next, children);
  const selection = getSelection();
  if (next.isEqualNode(parent) || (selection?.type === "Range" && parent.contains(selection.anchorNode))) return;
  const focused = [...parent.querySelectorAll(FOCUSABLE)].findIndex((element) => element.matches(":focus"));
  const offsets = [...parent.querySelectorAll(".scroll")].map((element) => [element.scrollLeft, element.scrollTop]);
  parent.replaceChildren(...next.childNodes);
  for (const [index, element] of parent.querySelectorAll(".scroll").entries()) {
    [element.scrollLeft, element.scrollTop] = offsets[index] ?? [0, 0];
  }
  const target = parent.querySelectorAll(FOCUSABLE)[focused];
  if (target instanceof HTMLElement) target.focus({ preventScroll: true });
}

/** The CSP forbids style attributes, but not this. @param {HTMLElement} element @param {Record<string, string>} properties */
export function styled(element, properties) {
  for (const [name, value] of Object.entries(properties)) element.style.setProperty(name, value);
  return element;
}

/** Runs a task now, and then repeatedly while the tab is visible. @param {AbortSignal} signal @param {number} intervalMs @param {() => Promise<void>} task */
export async function poll(signal, intervalMs, task) {
  while (!signal.aborted) {
    await task();
    await new Promise((resolve) => setTimeout(resolve, intervalMs));
    if (document.hidden)
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

/** A link to the current page with changed parameters. @param {Record<string, string>} changes */
export function linkWith(changes) {
  const [path, query] = location.hash.split("?");
  return `${path || "#/"}?${new URLSearchParams({ ...Object.fromEntries(new URLSearchParams(query)), ...changes })}`;
}
