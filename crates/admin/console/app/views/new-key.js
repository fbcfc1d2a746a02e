// Creates a key with its first value. An existing key is never overwritten.

import { checked, permissions, routed, server, text } from "../api.js";
import { parseEscapes } from "../bytes.js";
import { fill, h } from "../dom.js";
import { editDialog, labelledInputs } from "../editor.js";
import { JSON_TYPE, typeName } from "../key-types.js";
import { button, select } from "../widgets.js";
import { WRITERS } from "./elements.js";

/** @type {Record<string, import("./elements.js").Adder>} */
const CREATORS = {
  string: { fields: ["Value"], add: ([value]) => ["SET", value, "NX"] },
  ...WRITERS,
  [JSON_TYPE]: { fields: ["Value"], add: ([value]) => ["JSON.SET", "$", value, "NX"] },
};

/** False if the user may create no key. @param {number} db @param {(ref: KeyRef) => void} onCreate */
export async function newKeyButton(db, onCreate) {
  const may = await permissions(db);
  const types = Object.keys(CREATORS).filter((type) => may(CREATORS[type].add([])[0]));
  return types.length > 0 && button("New key", () => openDialog(types, db, onCreate));
}

/** @param {string[]} types @param {number} db @param {(ref: KeyRef) => void} onCreate */
function openDialog(types, db, onCreate) {
  const name = h("input", { required: true, spellcheck: false, autocapitalize: "off" });
  const type = select(
    "Type",
    types.map((type) => [type, typeName(type)]),
  );
  let inputs = labelledInputs(CREATORS[type.value].fields);
  const fields = h("div", {}, inputs.elements);
  type.onchange = () => {
    inputs = labelledInputs(CREATORS[type.value].fields);
    fill(fields, inputs.elements);
  };
  editDialog("New key", [h("label", {}, "Name", name), h("label", {}, "Type", type), fields], async () => {
    const key = parseEscapes(name.value);
    const [command, ...words] = CREATORS[type.value].add(inputs.read());
    const { node, reply } = await routed(server.members[0].address, ["TYPE", key], db);
    if (text(checked(reply)) !== "none" || !checked((await routed(node, [command, key, ...words], db)).reply))
      throw new Error("This key already exists.");
    onCreate({ node, db, key });
  });
}
