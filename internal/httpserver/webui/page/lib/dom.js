// @ts-check
// Describes elements, and updates the document to match a description.
//
// An update changes only what differs from the previous description, so a refresh keeps the focus,
// the selection and typed text. Strings become text nodes and are never parsed as markup.

/**
 * Attributes, event handlers (on...) and `key`, which identifies an element among its siblings.
 * An attribute that is false, null or undefined is left out.
 *
 * @typedef {Record<string, any>} Props
 */
/** @typedef {{ tag: string, props: Props, children: Child[] }} Described */
/** @typedef {Described | HTMLElement | string | number | false | null | undefined} Child */
/** @typedef {Child | ContentList} Content */
/** @typedef {Content[]} ContentList */

const svgTags = new Set(["svg", "path"]);
/** @type {WeakMap<Node, Described>} */
const descriptions = new WeakMap();

/**
 * Describes an element. An HTMLElement among the children is inserted as it is.
 *
 * @param {string} tagAndClasses such as "td.number.muted"
 * @param {Props | null} [props]
 * @param {...Content} children
 * @returns {Described}
 */
export function h(tagAndClasses, props, ...children) {
  const [tag, ...classes] = tagAndClasses.split(".");
  if (props?.class) classes.push(props.class);
  return {
    tag,
    props: { ...props, class: classes.join(" ") || null },
    children: /** @type {any[]} */ (children).flat(Infinity),
  };
}

/**
 * Makes the children of parent match their descriptions. A child without a key is matched by its
 * position among those without one. False and null hold a position, so optional content does not
 * replace its later siblings.
 *
 * @param {Element} parent
 * @param {Child[]} children
 */
export function update(parent, children) {
  /** @type {Map<unknown, ChildNode>} */
  const keyed = new Map();
  /** @type {ChildNode[]} */
  const unkeyed = [];
  for (const node of parent.childNodes) {
    const key = descriptions.get(node)?.props.key;
    if (key === undefined) unkeyed.push(node);
    else keyed.set(key, node);
  }

  let position = 0;
  const nodes = children.map((child) => {
    const key =
      child && typeof child === "object" && "props" in child ? child.props.key : undefined;
    const old = key === undefined ? unkeyed[position++] : keyed.get(key);
    keyed.delete(key);
    return nodeFor(child, old);
  });

  // Moving a node would take its focus, so the obsolete ones go first.
  const kept = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * Returns old, updated to match child, or a new node if old is of another kind.
 *
 * @param {Child} child
 * @param {ChildNode | undefined} old
 * @returns {ChildNode}
 */
function nodeFor(child, old) {
  if (child instanceof HTMLElement) return child;
  if (child === null || typeof child !== "object") {
    const text = child === false ? "" : String(child ?? "");
    if (!(old instanceof Text)) return document.createTextNode(text);
    if (old.data !== text) old.data = text;
    return old;
  }

  const before = old && descriptions.get(old);
  const reused = before?.tag === child.tag;
  const element = reused ? /** @type {Element} */ (old) : create(child.tag);
  const oldProps = reused ? before.props : {};
  update(element, child.children); // first, because the value of a select needs its options
  for (const name in { ...oldProps, ...child.props }) {
    if (child.props[name] !== oldProps[name]) setProp(element, name, child.props[name]);
  }
  descriptions.set(element, child);
  return element;
}

/** @param {string} tag */
function create(tag) {
  return svgTags.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
}

/**
 * @param {any} element
 * @param {string} name
 * @param {any} value
 */
function setProp(element, name, value) {
  if (name === "key") return;
  if (name.startsWith("on") || name === "checked") {
    element[name] = value ?? null;
  } else if (name === "value" && element.matches("input, select, textarea")) {
    // A number field reports "" for unfinished input, which an assignment would erase.
    if (element.value !== String(value ?? "")) element.value = value ?? "";
  } else if (value === false || value === null || value === undefined) {
    element.removeAttribute(name);
  } else {
    element.setAttribute(name, value === true ? "" : value);
  }
}
