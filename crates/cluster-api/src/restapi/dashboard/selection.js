// The checkboxes of a table, and the bar with the actions for what is selected.
import { button, h } from "./dom.js";

/** @template T */
export class Selected {
  /** @type {Map<unknown, T>} */
  #items = new Map();

  /** @param {(item: T) => unknown} key @param {() => void} render Runs after each change. */
  constructor(key, render) {
    this.key = key;
    this.render = render;
  }

  get items() {
    return [...this.#items.values()];
  }

  /** @param {T[]} items @param {boolean} isSelected */
  set(items, isSelected) {
    items.forEach((item) => (isSelected ? this.#items.set(this.key(item), item) : this.#items.delete(this.key(item))));
    this.render();
  }

  clear() {
    this.set(this.items, false);
  }

  /** @param {string} label @param {T[]} items */
  box(label, items) {
    const checked = items.every((item) => this.#items.has(this.key(item)));
    // `show` keeps equal elements with their listeners, so boxes for different items must differ.
    return h("input", { type: "checkbox", "aria-label": label, value: items.map(this.key).join(), checked, onchange: () => this.set(items, !checked) });
  }

  /** @param {T[]} page @param {...unknown} actions */
  bar(page, ...actions) {
    const { size } = this.#items;
    return h("div.row.bar", h("label.check", this.box("Select this page", page), size > 0 ? `${size.toLocaleString()} selected` : "Select this page"),
      size > 0 && [button("Clear", () => this.clear(), "link"), actions]);
  }
}
