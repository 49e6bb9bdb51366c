// Updates of the document in place, so that the focus, a selection and a click in progress survive them.

/** Gives an element its identity among its siblings, and returns it. */
export const keyed = (key, element) => {
  element.dataset.key = key;
  return element;
};

const keyOf = (node) => node.dataset?.key;

const patchNode = (node, model) => {
  if (node.nodeType === node.TEXT_NODE) {
    if (node.data !== model.data) node.data = model.data;
    return;
  }
  for (const name of node.getAttributeNames()) if (!model.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of model.attributes) {
    if (node.getAttribute(name) === value) continue;
    // The content security policy forbids setting the attribute.
    if (name === 'style') node.style.cssText = value;
    else node.setAttribute(name, value);
  }
  node.onclick = model.onclick;
  patchChildren(node, [...model.childNodes]);
};

const patchChildren = (parent, models) => {
  const before = [...parent.childNodes];
  const byKey = new Map(before.map((node) => [keyOf(node), node]));
  const unkeyed = before.filter((node) => keyOf(node) === undefined);
  const nodes = models.map((model) => {
    const key = keyOf(model);
    const node = key === undefined ? unkeyed.shift() : byKey.get(key);
    byKey.delete(key);
    if (node?.nodeName !== model.nodeName) return model;
    patchNode(node, model);
    return node;
  });
  const kept = new Set(nodes);
  for (const node of before) if (!kept.has(node)) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
};

/** Makes the children of `parent` equal to `models`, which may include null. Of the handlers, it copies only `onclick`. */
export const patch = (parent, ...models) => {
  const focused = document.activeElement;
  patchChildren(parent, models.filter((model) => model !== null));
  // An element loses the focus when it moves.
  if (focused?.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
};
