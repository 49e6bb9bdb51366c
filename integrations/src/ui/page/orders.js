// What `coterie up` can be told to do. Other clusters take no orders.

import { request } from './api.js';
import { ANSWER_MS_MAX } from './cluster.js';
import { the } from './dom.js';

const form = the('orders');
const buttons = [...form.querySelectorAll('button')];
let picked = null;

const tell = (isDone, text) => {
  the('outcome').dataset.done = isDone;
  the('outcome').textContent = text;
};

const order = async (line) => {
  const signal = AbortSignal.timeout(ANSWER_MS_MAX);
  try {
    const answer = await request('/v1/orders', { method: 'POST', headers: { 'content-type': 'text/plain' }, body: line, signal });
    tell(true, await answer.text());
  } catch (error) {
    tell(false, error.status ? error.message : 'this node does not answer');
  }
};

/** This node is meant from now on; none, if it has no name. */
export const pick = (name, label) => {
  picked = name;
  the('picked').textContent = name ? label : 'select a node';
  for (const button of buttons) button.disabled = !name;
};

/** Shows the form where somebody takes orders. Returns what the nodes are called there, by their addresses. */
export const takeOrders = async () => {
  const { taken, names } = await (await request('/v1/orders')).json();
  form.hidden = !taken;
  return names;
};

for (const button of buttons) button.onclick = () => order(`${button.value} ${picked}`);
form.onsubmit = async (event) => {
  event.preventDefault();
  await order(`send ${form.elements.words.value}`);
  form.elements.words.value = '';
};
