// The running plan and the past incidents, as timelines with one bar for each step.

import { byID, show, el, table, tag, ago, happened, millis, lasting, stamp, runTone } from './dom.js';
import { read } from './agent.js';
import { activity, capital, count, planName, stepName } from './names.js';

const same = (a, b) => a.kind === b.kind && (a.node || '') === (b.node || '') && (a.target || '') === (b.target || '');

// bars draws the steps of a run. planned has all steps of the plan; those that have not
// begun are shown as "to do".
function bars(run, planned, running) {
  const begun = (run.steps || []).filter((x) => happened(x.started));
  const from = Math.min(Date.parse(run.started), ...begun.map((x) => Date.parse(x.started)));
  const ends = begun.map((x) => Date.parse(x.started) + millis(x.duration));
  const to = Math.max(from + 1, running ? Date.now() : from + millis(run.duration), ...ends);
  const place = (ms) => `${Math.min(100, Math.max(0, ((ms - from) / (to - from)) * 100)).toFixed(2)}%`;
  const waiting = planned.filter((p) => !begun.some((b) => same(b, p)));
  return el('ol', { class: 'bars', 'aria-label': `Steps of the ${planName(run)}` },
    begun.map((x) => {
      const open = running && !['done', 'already', 'failed', 'cancelled'].includes(x.state);
      const start = Date.parse(x.started), ms = open ? Date.now() - start : millis(x.duration), state = open ? 'running' : x.state || 'interrupted';
      return el('li', { class: runTone(state) },
        el('span', { class: 'what' }, stepName(run.kind, x)),
        el('span', { class: 'track', 'aria-hidden': true }, el('i', { style: { left: place(start), width: `max(3px, ${place(from + ms)})` } })),
        el('span', { class: 'took' }, `${state}${ms ? ', ' + lasting(ms) : ''}${x.attempts > 1 ? `, try ${x.attempts}` : ''}`),
        (x.error || x.evidence) && el('span', { class: 'said' }, x.error || x.evidence, x.error && x.hint && ` — ${x.hint}`));
    }),
    waiting.map((x) => el('li', { class: 'waits' }, el('span', { class: 'what' }, stepName(run.kind, x)), el('span', { class: 'track', 'aria-hidden': true }), el('span', { class: 'took' }, 'to do'))));
}

const figures = (r) => [
  r.transactions && `${r.transactions} transactions`, r.conflicts && `${r.conflicts} conflicts`, r.repaired && `${r.repaired} rows repaired`, r.source && `from ${r.source}`,
].filter(Boolean).join(', ');

export function drawRunning(state) {
  const c = state.status.current;
  byID('running').hidden = !c;
  if (!c) return;
  const run = state.run && state.run.id === c.id ? state.run : { ...c, steps: [] };
  const plan = state.events.find((e) => e.recovery === c.id && e.type.endsWith('recovery.planned'));
  show('running-title', [c.id, c.node], () => [activity(c), ' ', tag('running', 'live')]);
  show('running-body', [c, run.steps, plan && plan.id, state.status.at], () => [
    el('p', { class: 'faint' }, `${lasting(millis(c.duration))} so far${figures(c) ? ', ' + figures(c) : ''}. Plan ${c.id}, run by the agent of ${run.agent || state.status.agent}.`),
    bars(run, (plan && plan.data && plan.data.steps) || [], true),
  ]);
}

// details has the runs that were read with their steps, by the id of the run.
const details = new Map();

// readDetails reads the steps of the runs that an incident shows. Those of a running plan are in drawRunning.
function readDetails(incident, state) {
  for (const { latest: run } of incident.phases) {
    if (details.has(run.run) || run.state === 'running') continue;
    details.set(run.run, { problem: 'reading…' });
    read('/v1/recoveries/' + encodeURIComponent(run.run))
      .then((found) => found.runs.at(-1) || { problem: 'the agent no longer has it' }, (err) => ({ problem: err.message }))
      .then((full) => { details.set(run.run, full); drawPast(state); });
  }
}

// earlierRuns lists how the earlier runs of a plan ended. Those that ended alike share a line.
function earlierRuns(runs) {
  const endings = runs.map((r) => (r.state === 'verified' ? 'completed' : r.state) + (r.error ? `: ${r.error}` : ''));
  return [...new Set(endings)].map((ending) => el('p', { class: 'faint' }, `${count(endings.filter((e) => e === ending).length, 'earlier run')} ${ending}`));
}

function conflicts(run) {
  return (run.conflict_counts || []).length > 0 && table('Conflicts', ['table', 'conflict', 'what was done', { text: 'how often', num: true }],
    run.conflict_counts.map((c) => el('tr', {}, el('td', {}, c.table), el('td', {}, c.kind), el('td', {}, c.action), el('td', { class: 'num' }, c.count))));
}

// phase shows one plan of an incident, with the steps of its latest run. The plan is named if the incident has several.
function phase({ latest: r, earlier }, named) {
  const full = details.get(r.run);
  return [
    named && el('h3', {}, capital(planName(r))),
    r.state !== 'running' && el('p', { class: 'faint' }, `Took ${lasting(millis(r.duration))}${figures(r) ? ' · ' + figures(r) : ''}`),
    r.error && el('p', { class: 'problem' }, r.error, r.hint && ` — ${r.hint}`),
    full && (full.problem ? el('p', { class: 'faint' }, full.problem) : bars(full, [], false)),
    conflicts(r), earlierRuns(earlier),
    el('p', { class: 'faint' }, `${r.id} · run ${r.run} by the agent of ${r.agent} · began ${stamp(r.started)}`),
  ];
}

// entry shows an incident. Only its latest run decides the colour: a failed attempt that was retried is no problem any more.
function entry(incident, open, state) {
  const retries = incident.phases.flatMap((p) => p.earlier).filter((r) => r.state !== 'verified').length;
  const d = el('details', { class: 'run', open, 'data-run': incident.key },
    el('summary', { 'data-key': incident.key }, tag(incident.outcome, runTone(incident.latest.state)), el('strong', {}, ` ${incident.title} `), ago(incident.started),
      retries > 0 && el('span', { class: 'faint' }, ` · ${retries} ${retries === 1 ? 'retry' : 'retries'}`)),
    incident.phases.map((p) => phase(p, incident.phases.length > 1)));
  d.addEventListener('toggle', () => { if (d.open) readDetails(incident, state); });
  if (open) readDetails(incident, state);
  return d;
}

export function drawPast(state) {
  const isOpen = (incident) => byID('past').querySelector(`details[data-run="${CSS.escape(incident.key)}"]`)?.open;
  show('past', [state.incidents, [...details]], () => {
    if (state.incidents.length === 0) return el('p', { class: 'faint' }, 'None known to this agent.');
    return state.incidents.map((incident, i) => entry(incident, isOpen(incident) ?? i === 0, state));
  });
}
