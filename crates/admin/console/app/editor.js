// Inputs for byte strings, and the dialog that submits them.

import { displayLines, encode, parseTyped, plainText } from "./bytes.js";
import { fill, h } from "./dom.js";
import { button, confirmAction, form, messageOf, notice } from "./widgets.js";

export const ESCAPES_HINT =
  "Escapes: \\xHH is a byte, \\n \\r \\t \\b \\a are control characters, \\\\ is a backslash.";

/** The inputs of the class `draft` whose text the user has changed and not saved. @param {ParentNode} root */
export function drafts(root) {
  const inputs = /** @type {NodeListOf<HTMLInputElement>} */ (root.querySelectorAll(".draft"));
  return [...inputs].filter((input) => input.value !== input.defaultValue);
}

/** @param {ParentNode} root */
export function discardDrafts(root) {
  for (const input of drafts(root)) input.value = input.defaultValue;
}

/** Resolves to whether `root` may be replaced. Asks the user if it holds unsaved input. @param {ParentNode} root */
export async function confirmDiscard(root) {
  const labels = drafts(root).map((input) => input.ariaLabel);
  if (labels.length === 0) return true;
  const isConfirmed = await confirmAction("Discard your changes?", `Not saved: ${labels.join(", ")}.`, "Discard");
  if (isConfirmed) discardDrafts(root);
  return isConfirmed;
}

/** Reports a failed change. If its outcome is unknown, the message says so instead. @param {unknown} error */
export function changeFailure(error, outcome = "Not saved") {
  const message = messageOf(error);
  return notice(
    "critical",
    /The command (may have been|was) executed/.test(message) ? message : `${outcome}: ${message}`,
  );
}

/** Edits text as it is, and other bytes with escapes. @param {string} label @param {Bytes} original @param {number} rows */
export function bytesInput(label, original, rows) {
  const plain = plainText(original);
  const defaultValue = plain ?? displayLines(original);
  const area = h("textarea", { className: "draft", defaultValue, rows, spellcheck: false, ariaLabel: label });
  area.onkeydown = (event) => {
    if (rows > 1 || event.key !== "Enter" || event.shiftKey || event.isComposing) return;
    event.preventDefault();
    area.form?.requestSubmit();
  };
  return { area, isEscaped: plain === null, read: () => (plain === null ? parseTyped : encode)(area.value) };
}

/** @param {string[]} labels @param {Bytes[]} originals */
export function labelledInputs(labels, originals = []) {
  const inputs = labels.map((label, index) => bytesInput(label, originals[index] ?? "", label === "Value" ? 5 : 1));
  return {
    elements: inputs.map(({ area, isEscaped }, index) =>
      h("label", {}, labels[index], area, isEscaped && h("span", "note", ESCAPES_HINT)),
    ),
    read: () => inputs.map((input) => input.read()),
  };
}

/**
 * Stays open with its input if `save` fails.
 * @param {string} title
 * @param {string} target Where the change takes effect.
 * @param {Child} content
 * @param {() => Promise<unknown>} save
 */
export function editDialog(title, target, content, save) {
  const [dialog, status, submit] = [h("dialog", { ariaLabel: title }), h("div"), h("button", "primary", "Save")];
  const cancel = button("Cancel", () => dialog.close());
  const attempt = async () => {
    if (submit.disabled) return;
    submit.disabled = true;
    cancel.disabled = true;
    await save().then(
      () => dialog.close(),
      (error) => fill(status, changeFailure(error)),
    );
    submit.disabled = false;
    cancel.disabled = false;
  };
  /** @param {Event} event */
  const dismiss = async (event) => {
    event.preventDefault();
    if (!cancel.disabled && (await confirmDiscard(dialog))) dialog.close();
  };
  dialog.oncancel = dismiss;
  // A browser does not let the `cancel` event of a repeated Escape be prevented.
  dialog.onkeydown = (event) => {
    if (event.key === "Escape" && !event.isComposing) dismiss(event);
  };
  const fields = form("", attempt, content, status, h("div", "controls", cancel, submit));
  fill(dialog, h("h2", {}, title), h("p", "note", `On ${target}`), fields);
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
}
