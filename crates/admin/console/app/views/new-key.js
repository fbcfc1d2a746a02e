// Creates a key with its first value. An existing key is never overwritten.

import { checked, describeTarget, permissions, routed, server, text } from "../api.js";
import { parseName } from "../bytes.js";
import { fill, h } from "../dom.js";
import { drafts, editDialog, labelledInputs } from "../editor.js";
import { JSON_TYPE, typeName } from "../key-types.js";
import { button, select } from "../widgets.js";
import { WRITERS } from "./elements.js";

const NAME_HINT = "Escapes: \\xHH is a byte, \\\\ is a backslash.";

/** @type {Record<string, import("./elements.js").Adder>} */
const CREATORS = {
  string: { fields: ["Value"], add: ([value]) => ["SET", value, "NX"] },
  ...WRITERS,
  [JSON_TYPE]: { fields: ["Value"], add: ([value]) => ["JSON.SET", "$", value, "NX"] },
};

/** False if the user may create no key. @param {number} db @param {(key: Bytes) => void} onCreate */
export async function newKeyButton(db, onCreate) {
  const may = await permissions(db);
  const types = Object.keys(CREATORS).filter((type) => may(CREATORS[type].add([])[0]));
  return types.length > 0 && button("New key", () => openDialog(types, db, onCreate));
}

/** @param {string[]} types @param {number} db @param {(key: Bytes) => void} onCreate */
function openDialog(types, db, onCreate) {
  const name = h("input", {
    className: "draft",
    ariaLabel: "Name",
    required: true,
    spellcheck: false,
    autocapitalize: "off",
  });
  const type = select(
    "Type",
    types.map((type) => [type, typeName(type)]),
  );
  let inputs = labelledInputs(CREATORS[type.value].fields);
  const fields = h("div", {}, inputs.elements);
  /** The text of each field survives a change of the type. @type {Map<string | null, string>} */
  const typed = new Map();
  type.onchange = () => {
    for (const input of drafts(fields)) typed.set(input.ariaLabel, input.value);
    inputs = labelledInputs(CREATORS[type.value].fields);
    fill(fields, inputs.elements);
    for (const area of fields.querySelectorAll("textarea")) area.value = typed.get(area.ariaLabel) ?? "";
  };
  const content = [h("label", {}, "Name", name, h("span", "note", NAME_HINT)), h("label", {}, "Type", type), fields];
  const firstNode = server.members[0].address;
  editDialog(
    "New key",
    describeTarget(server.mode === "cluster" ? "the master of the key" : firstNode, db),
    content,
    async () => {
      const key = parseName(name.value);
      const [command, ...words] = CREATORS[type.value].add(inputs.read());
      const { node, reply } = await routed(firstNode, ["TYPE", key], db);
      if (text(checked(reply)) !== "none" || !checked((await routed(node, [command, key, ...words], db)).reply))
        throw new Error("this key already exists.");
      onCreate(key);
    },
  );
}
