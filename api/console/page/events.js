// The timeline of events, newest first.

import { byID, show, el, ago } from './dom.js';
import { stepName } from './names.js';

const kept = 300;
const marks = { info: '·', warning: '▲', critical: '✕' };
const opened = Date.now();

export const kind = (e) => e.type.replace(/^healer\.v1\./, '');

// note adds an event to the list, which is sorted by time. An event that is already in it
// is ignored.
export function note(state, e) {
  if (state.events.some((x) => x.id === e.id)) return;
  // The latest change of the primary is kept apart, because the events that follow it may push it out of the list.
  if (kind(e) === 'primary.changed' && e.data.term > (state.promotion?.data.term ?? 0)) state.promotion = e;
  let i = state.events.findIndex((x) => x.time <= e.time);
  if (i < 0) i = state.events.length;
  state.events.splice(i, 0, e);
  state.events.length = Math.min(state.events.length, kept);
  if (Date.parse(e.time) >= opened && kind(e) !== 'recovery.step') {
    const news = byID('news');
    news.append(el('p', {}, `${e.severity}: ${kind(e)} ${e.subject || ''}. ${line(e, state)}`));
    while (news.childElementCount > 5) news.firstChild.remove();
  }
}

// line summarizes the data of an event in one line.
export function line(e, state) {
  const d = e.data || {};
  switch (kind(e)) {
    case 'recovery.step': return `${stepName(state.runs.find((r) => r.id === e.recovery)?.kind, d)}: ${d.state}${d.error ? ', ' + d.error : d.evidence ? ', ' + d.evidence : ''}`;
    case 'recovery.verified': return `${d.transactions_recovered} transactions recovered, ${d.rows_compared} rows compared, ${d.rows_repaired} repaired`;
    case 'recovery.incomplete': return (d.left_out || []).map((l) => `${l.node} was left out: ${l.why}`).join('; ');
    case 'recovery.planned': return (d.lanes || []).map((l) => `${l.target} gets what it lacks from ${l.source}`).join(', ') || `for ${(d.survivors || []).join(', ')}`;
    case 'recovery.started': return `by the agent of ${e.source.split('/').at(-1)}`;
    case 'primary.changed': return d.previous ? `${d.node} is the primary in place of ${d.previous}` : `${d.node} is the primary`;
    case 'link.stalled': return `nothing arrives from ${d.provider}: ${d.cause?.detail}; ${d.cause?.remedy}`;
    case 'schema.synced': return `${d.changes} changes made on ${(d.nodes || []).join(', ')}`;
    case 'link.relayed': return d.cause?.detail;
    case 'link.restored': return `changes of ${d.provider} arrive again`;
    case 'finding.raised': case 'finding.noted': case 'finding.cleared': return (d.open || []).map((f) => f.detail).join('; ') || 'no finding is left';
    default: return [d.reason, d.why, d.error, d.slot && typeof d.slot === 'object' ? d.slot.name : d.slot, d.by && `by ${d.by}`].filter((x) => typeof x === 'string' && x).join(': ');
  }
}

export function drawEvents(state) {
  const want = byID('events-filter').value;
  const all = state.events.filter((e) => (want === '!' ? e.severity !== 'info' : kind(e).startsWith(want)));
  show('events', [want, all.map((e) => e.id), state.streaming, state.runs.length], () => {
    if (all.length === 0) return el('p', { class: 'faint' }, state.streaming ? 'None in the last six hours.' : 'Events cannot be read now.');
    return el('ol', { class: 'timeline' }, all.map((e) => el('li', { class: e.severity },
      el('span', { class: 'dot', 'aria-hidden': true }, marks[e.severity] || '·'),
      el('span', { class: 'head' }, el('span', { class: 'unseen' }, e.severity + ' '), el('strong', {}, kind(e)), e.subject && ` ${e.subject}`), ago(e.time),
      el('span', { class: 'said' }, line(e, state)))));
  });
}
