// Groups runs into incidents. The API lists every attempt of every plan, but to an operator a lost node is one incident,
// from the first attempt of its recovery to its rejoin.

import { millis } from './dom.js';
import { aboutDuplicates, capital, linkOf, planName } from './names.js';

// Plans of these kinds follow each other when a node is lost and returns.
const absenceKinds = ['recovery', 'rejoin', 'readmit', 'rebuild'];
// Runs that are further apart than this (in ms) belong together only if the earlier one left something to do.
const pause = 10 * 60 * 1000;

const subject = (run) => `${absenceKinds.includes(run.kind) ? 'absence' : run.kind} ${run.node}`;

// continues reports whether a run belongs to the same incident as the previous run with its subject.
function continues(previous, run) {
  const soon = Date.parse(run.started) - Date.parse(previous.started) - millis(previous.duration) < pause;
  // A retry has a new id if the failed attempt did a part of the work.
  if (previous.state !== 'verified' && (run.id === previous.id || (soon && run.kind === previous.kind))) return true;
  if (!absenceKinds.includes(run.kind)) return soon && run.id === previous.id;
  const stillAway = previous.kind === 'recovery' || previous.state !== 'verified';
  return (stillAway && run.kind !== 'recovery') || (soon && run.incarnation === previous.incarnation);
}

// title names an incident after its first run.
function title(run) {
  return {
    recovery: `Lost node ${run.node}`, rejoin: `Return of ${run.node}`, add: `New node ${run.node}`, relay: `Relayed link from ${run.node}`,
    link: aboutDuplicates(run) ? 'Duplicate rows' : `Stopped link ${linkOf(run)}`,
  }[run.kind] || capital(planName(run));
}

// outcome says in a word how an incident stands after its latest run.
function outcome(run) {
  if (run.state !== 'verified') return run.state;
  return { recovery: 'healed', rejoin: 'rejoined', readmit: 'rejoined', rebuild: 'rejoined', schema: 'applied' }[run.kind] || 'done';
}

// phases splits the runs of an incident by the kind of plan. Each phase has its latest run, and the earlier ones.
function phases(runs) {
  const kinds = [...new Set(runs.map((r) => r.kind))];
  return kinds.map((kind) => runs.filter((r) => r.kind === kind)).map((own) => ({ latest: own.at(-1), earlier: own.slice(0, -1) }));
}

// incidents returns the incidents of the runs, the most recently active first. Runs must be oldest first. A run that
// yielded to another agent's did nothing, and is left out.
export function incidents(runs) {
  const groups = [], current = new Map();
  for (const run of runs.filter((r) => r.state !== 'yielded')) {
    const group = current.get(subject(run));
    if (group && continues(group.at(-1), run)) {
      group.push(run);
    } else {
      groups.push([run]);
      current.set(subject(run), groups.at(-1));
    }
  }
  return groups.map((own) => ({ key: own[0].run, title: title(own[0]), started: own[0].started, latest: own.at(-1), outcome: outcome(own.at(-1)), runs: own, phases: phases(own) }))
    .sort((a, b) => Date.parse(b.latest.started) - Date.parse(a.latest.started));
}
