// Elements, made in one expression.

/** `make('li', { className: 'died' }, 'text', child)`. */
export const make = (tag, properties = {}, ...children) => {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children.filter((child) => child !== null));
  return element;
};

/** Elements that there is one of. */
export const the = (id) => document.getElementById(id);
