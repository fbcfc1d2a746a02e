// Groups the rows of the key list by the parts of their names that end in a colon.

import { fill, h } from "../dom.js";
import { counted } from "../format.js";
import { code } from "../widgets.js";

const DEPTH_MAX = 8;

export class PrefixTree {
  /** @type {Map<Bytes, {element: HTMLElement, label: HTMLElement, count: number}>} */
  branches = new Map();

  /** @param {HTMLElement} root */
  constructor(root) {
    this.root = root;
  }

  /** Counts a key in or out, and returns the parent of its row. @param {Bytes} key @param {1 | -1} change */
  count(key, change) {
    let [parent, prefix] = [this.root, ""];
    for (const part of key.split(":", DEPTH_MAX + 1).slice(0, -1)) {
      prefix += `${part}:`;
      const branch = this.branches.get(prefix) ?? addBranch(parent, `${part}:`);
      this.branches.set(prefix, branch);
      branch.count += change;
      branch.element.hidden = branch.count === 0;
      fill(branch.label, counted(branch.count, "key"));
      parent = branch.element;
    }
    return parent;
  }
}

/** Branches are sorted, and precede the keys. @param {HTMLElement} parent @param {Bytes} name */
function addBranch(parent, name) {
  const label = h("span", "note");
  const element = h("details", {}, h("summary", {}, code(name), label));
  element.dataset.name = name;
  const next = [...parent.children].find((other) =>
    other instanceof HTMLDetailsElement ? `${other.dataset.name}` > name : other instanceof HTMLButtonElement,
  );
  parent.insertBefore(element, next ?? null);
  return { element, label, count: 0 };
}
