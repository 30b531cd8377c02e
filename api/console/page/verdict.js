// The verdict: the state of the cluster, the reasons, and what an operator has to do.

import { byID, el, show, tag, ago, happened, millis, stamp } from './dom.js';
import { otherReasons, remedy, waiting } from './choices.js';
import { activity } from './names.js';

const marks = { healthy: '✓', degraded: '▲', critical: '✕', unknown: '?', silent: '✕' };

// approval says how a plan is approved.
function approval(s) {
  return (s.steer_by || []).length ? 'It runs once you approve it, here or with its command.' : 'Nobody can approve it yet: the agents have neither a token nor a CA for operators\' certificates.';
}

// compared says up to when rows are known to be equal.
function compared(v) {
  if (!v || !happened(v.until)) return 'Whether their rows are equal is not known: healer verify compares them.';
  const but = (v.owed || []).length + (v.left || []).length;
  return `What ${v.node} wrote up to ${stamp(v.until)} is equal on all nodes${but ? `, except in ${but} ${but > 1 ? 'tables that were' : 'table that was'} not compared` : ''}.`;
}

// healed reports whether the last recovery is that of a lost node, of which no survivor lacks anything.
function healed(s, lost) {
  const l = s.last;
  return l && l.kind === 'recovery' && l.state === 'verified' && lost.includes(l.node) && !s.progress.some((p) => lost.includes(p.origin) && p.missing_bytes > 0);
}

// headline returns the title of the verdict, and one sentence on who has to act.
function headline(s) {
  const lost = s.nodes.filter((n) => n.life === 'failed').map((n) => n.name);
  const waits = s.refusals.filter((r) => r.reason === 'mode_advise');
  if (s.state === 'healthy') return ['Healthy', `All ${s.nodes.length} nodes are up and replicate. ${compared(s.verification)} Nothing to do.`];
  if (s.state === 'unknown') return ['State unknown', 'The agent has not observed the mesh.'];
  if (s.state === 'critical') return ['Action needed', 'Healer cannot resolve this by itself.'];
  if (waits.length) return ['A plan waits for you', approval(s)];
  if (s.paused) return ['Paused', lost.length ? `${lost.join(', ')} is lost and not healed until healing is resumed.` : 'Nothing is healed until healing is resumed.'];
  if (s.current) return [activity(s.current), 'Nothing to do: Healer continues automatically.'];
  if (healed(s, lost)) {
    const at = stamp(Date.parse(s.last.started) + millis(s.last.duration));
    return [`Healed without ${lost.join(', ')}`, `The survivors have the same transactions of ${s.last.node}, and the rows that were carried were equal at ${at}. ${lost.join(', ')} is taken back when it returns.`];
  }
  const unwatched = s.nodes.filter((n) => n.unwatched || (n.life === 'up' && !n.agent_alive)).map((n) => n.name);
  if (unwatched.length) return [`No agent on ${unwatched.join(', ')}`, 'The servers are up and replicate. Start the agent again: it moves the recovery slots forward.'];
  return ['Degraded', 'Something is lost, late or switched off.'];
}

// A move of the primary is shown for as long as a newly opened page would learn of it; see follow.
const moveShownFor = 6 * 3600 * 1000;

// recentMove returns the event by which the current primary took over from another node, if that was recently.
function recentMove({ status, promotion: e }) {
  return e?.data.previous && e.data.node === status?.primary?.node && Date.now() - Date.parse(e.time) < moveShownFor ? e : null;
}

function moved(e) {
  return el('p', { class: 'lead' }, el('strong', {}, `The primary moved from ${e.data.previous} to ${e.data.node}`), ` at ${stamp(e.time)} (`, ago(e.time), ').',
    e.data.forced && ` An operator forced the move, so ${e.data.node} may lack transactions.`);
}

export function drawVerdict(state) {
  const s = state.status, at = byID('verdict'), move = recentMove(state);
  const kind = state.problem ? 'silent' : s ? s.state : 'unknown';
  at.dataset.state = kind;
  const [title, said] = state.problem
    ? ['This agent does not answer', s ? `Below is what it reported at ${stamp(new Date(state.answered).toISOString())}. Healing does not depend on this page: ask another agent, or healer status.` : 'Ask another agent, or healer status.']
    : s ? headline(s) : ['Asking the agent…', ''];
  show('verdict-title', [kind, title], () => [el('span', { class: 'mark', 'aria-hidden': true }, marks[kind]), el('span', { class: 'unseen' }, kind + ': '), title]);
  show('verdict-body', [title, said, move?.id, s && [s.reasons, s.refusals, s.held_repairs, s.last, s.control, s.advice, s.primary?.why, s.steer_by, Boolean(s.current)]], () => {
    if (!s) return el('p', { class: 'lead' }, said);
    return [
      move && moved(move),
      el('p', { class: 'lead' }, said),
      ...waiting(s), otherReasons(s),
      s.primary?.why && [el('p', {}, `No primary: ${s.primary.why}.`), remedy(s.primary.remedy)],
      s.advice && el('p', {}, 'Plans are shown and not run: ' + s.advice),
      (s.control || []).length > 0 && el('ul', { class: 'reasons said' }, s.control.map((e) => el('li', {},
        tag(e.kind, 'warn'), ` ${e.subject || 'all nodes'}${e.by ? ', by ' + e.by : ''}${e.reason ? ': ' + e.reason : ''} `, ago(e.at), e.until ? `, until ${stamp(e.until)}` : ''))),
    ];
  });
}
