// The buttons that change something. They need a token or a certificate that the agent
// has accepted.

import { byID, el, show } from './dom.js';
import { lock, unlocked, unlock, readWith, steer } from './agent.js';
import { planName } from './names.js';

const questions = {
  pause: 'No recovery begins until it is resumed. What is under way finishes, detection goes on.',
  resume: 'Recoveries begin again.',
  cancel: 'The run ends at once. What was carried stays; the survivors stay fenced off from the node.',
  ack: 'The cause is fixed: the recovery is tried again at once.',
};

let done = () => {}, ways = [];

// ask opens the dialog with a form and calls act with the form's data. act returns the
// problem to show; '' closes the dialog, and then next is called.
function ask(title, fields, button, act, next) {
  const d = byID('dialog'), said = el('p', { role: 'alert', class: 'problem' });
  const form = el('form', { method: 'dialog', on: { submit: async (e) => {
    e.preventDefault();
    const go = form.querySelector('button.go');
    go.disabled = true;
    const problem = await act(new FormData(form)).catch((err) => err.message);
    go.disabled = false;
    if (problem) {
      said.textContent = problem;
      return;
    }
    d.close();
    done();
    next?.();
  } } }, el('h2', { id: 'dialog-title' }, title), fields, said,
  el('p', { class: 'buttons' }, el('button', { type: 'submit', class: 'go' }, button),
    el('button', { type: 'button', on: { click: () => d.close() } }, 'Not now')));
  d.replaceChildren(form);
  if (!d.open) d.showModal();
}

// confirm shows what an order means, and gives it if the operator agrees.
function confirm({ verb, request, title, body, button }) {
  ask(title, [body, el('label', {}, 'Reason ', el('input', { name: 'reason', maxlength: 200, autocomplete: 'off' }))], button, async (form) => {
    const extra = Object.fromEntries([...form].filter(([, v]) => v !== ''));
    const res = await steer(verb, { ...request, ...extra });
    if (!res.ok) return res.said;
    byID('steering-said').textContent = res.said;
    return '';
  });
}

// offerAfter makes a button for the order that prepare returns when it is pressed. It first asks for the token, if necessary.
export function offerAfter(key, text, prepare) {
  const begin = async () => {
    try {
      confirm(await prepare());
    } catch (err) {
      ask('Nothing to confirm', el('p', { class: 'problem' }, err.message), 'Try again', async () => '', begin);
    }
  };
  return el('button', { type: 'button', 'data-key': key, on: { click: () => (unlocked() ? begin() : steerBy(begin)) } }, text);
}

// offer makes a button for an order that one sentence explains.
export function offer(verb, request, text) {
  return offerAfter(verb + JSON.stringify(request), text, () => ({ verb, request, title: `${text}?`, button: text, body: [
    el('p', {}, questions[verb]),
    verb === 'pause' && el('label', {}, 'For ', el('select', { name: 'for' },
      [['', 'until it is resumed'], ['30m', '30 minutes'], ['2h', '2 hours'], ['24h', 'a day']].map(([v, t]) => el('option', { value: v }, t)))),
  ] }));
}

export function drawSteering(state) {
  const s = state.status;
  byID('steering').hidden = !unlocked();
  ways = s.steer_by || [];
  const off = ways.length === 0;
  byID('unlock').textContent = unlocked() ? 'Lock' : 'Steer…';
  byID('unlock').disabled = off && !unlocked();
  byID('steering-off').hidden = !off;
  show('steering-body', [unlocked(), s.paused, s.control, s.current && s.current.id], () => [
    s.paused ? offer('resume', {}, 'Resume healing') : offer('pause', {}, 'Pause healing'),
    (s.control || []).filter((e) => e.kind === 'pause' && e.subject).map((e) => offer('resume', { node: e.subject }, `Resume healing of ${e.subject}`)),
    s.current && offer('cancel', { recovery: s.current.id }, `Cancel the ${planName(s.current)}`),
  ]);
}

export function setUpSteering(refresh) {
  done = refresh;
  byID('unlock').addEventListener('click', () => {
    if (unlocked()) {
      lock();
      byID('steering-said').textContent = '';
      refresh();
      return;
    }
    steerBy();
  });
}

// askToRead asks for the token without which the agent shows nothing.
export function askToRead() {
  if (byID('dialog').open) return;
  ask('Read this cluster', [
    el('p', {}, 'The token for reading (secrets/api.reader, or api.reader_token_file). Only this page keeps it, until it is closed.'),
    el('label', {}, 'Token ', el('input', { name: 'token', type: 'password', autocomplete: 'off', required: true })),
  ], 'Show', (form) => readWith(form.get('token')));
}

// steerBy unlocks steering by the browser's certificate if the agent accepts it, else asks
// for a token. Then it calls next.
async function steerBy(next) {
  const title = 'Steer this cluster';
  const problem = ways.includes('certificate') ? await unlock('') : ' ';
  if (!problem) {
    done();
    next?.();
  } else if (ways.includes('token')) {
    ask(title, [
      el('p', {}, 'The token of the agents (secrets/api.token, or api.token_file). Only this page keeps it, until it is closed.'),
      el('label', {}, 'Token ', el('input', { name: 'token', type: 'password', autocomplete: 'off', required: true })),
    ], 'Unlock', (form) => unlock(form.get('token')), next);
  } else {
    ask(title, [el('p', {}, problem)], 'Try again', () => unlock(''), next);
  }
}
