// Inputs for byte strings, and the dialog that submits them.

import { display, encode, parseEscapes, plainText } from "./bytes.js";
import { fill, h } from "./dom.js";
import { button, form, messageOf, notice } from "./widgets.js";

export const BINARY_HINT = "Binary value: \\xHH is a byte, \\\\ a backslash.";

/** Edits text as it is, and other bytes with escapes. @param {string} label @param {Bytes} original @param {number} rows */
export function bytesInput(label, original, rows) {
  const plain = plainText(original);
  const area = h("textarea", { value: plain ?? display(original), rows, spellcheck: false, ariaLabel: label });
  area.onkeydown = (event) => {
    if (rows > 1 || event.key !== "Enter" || event.shiftKey || event.isComposing) return;
    event.preventDefault();
    area.form?.requestSubmit();
  };
  return { area, isBinary: plain === null, read: () => (plain === null ? parseEscapes : encode)(area.value) };
}

/** @param {string[]} labels @param {Bytes[]} originals */
export function labelledInputs(labels, originals = []) {
  const inputs = labels.map((label, index) => bytesInput(label, originals[index] ?? "", label === "Value" ? 5 : 1));
  return {
    elements: inputs.map(({ area, isBinary }, index) =>
      h("label", {}, labels[index], area, isBinary && h("span", "note", BINARY_HINT)),
    ),
    read: () => inputs.map((input) => input.read()),
  };
}

/** Stays open with its input if `save` fails. @param {string} title @param {Child} content @param {() => Promise<unknown>} save */
export function editDialog(title, content, save) {
  const [dialog, status, submit] = [h("dialog", { ariaLabel: title }), h("div"), h("button", "primary", "Save")];
  const attempt = async () => {
    if (submit.disabled) return;
    submit.disabled = true;
    await save().then(
      () => dialog.close(),
      (error) => fill(status, notice("critical", messageOf(error))),
    );
    submit.disabled = false;
  };
  const cancel = button("Cancel", () => dialog.close());
  fill(dialog, h("h2", {}, title), form("", attempt, content, status, h("div", "controls", cancel, submit)));
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
}
