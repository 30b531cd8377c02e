package facts

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"healer/internal/codes"
	"healer/internal/file/disk"
	"healer/internal/rules/walbudget"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// walSettingsEvery is how often the server's data_directory and WAL size limits are read.
const walSettingsEvery = 30 * time.Second

// walSettingsSQL reads those settings. The directory is null if the role may not read data_directory.
const walSettingsSQL = `SELECT jsonb_build_object(
	'directory', (SELECT setting FROM pg_settings WHERE name = 'data_directory'),
	'max_wal', pg_size_bytes(current_setting('max_wal_size')),
	'limited', current_setting('max_slot_wal_keep_size') <> '-1',
	'oldest', (SELECT format('process %s of role %I', pid, usename) FROM pg_stat_activity
		WHERE backend_xid IS NOT NULL AND xact_start < now() - interval '10 s' ORDER BY age(backend_xid) DESC LIMIT 1))`

type walSettings struct {
	Directory string `json:"directory"`
	MaxWAL    int64  `json:"max_wal"`
	// Limited is true if max_slot_wal_keep_size limits the WAL that slots retain.
	Limited bool `json:"limited"`
	// Oldest is the session of the oldest transaction that has written and stays open; empty if there is none.
	Oldest string `json:"oldest"`
}

// WALDisk tracks the free disk space for the WAL of the agent's own server.
type WALDisk struct {
	Server *postgres.Server

	last atomic.Pointer[WALReading]
	// Only Check uses the rest.
	settings walSettings
	readOf   topology.Identity
	readAt   time.Time
}

// WALReading is the result of a check.
type WALReading struct {
	planner.Disk
	// Unlimited says why nothing limits the WAL that is retained for a lost node; empty if there is a limit.
	Unlimited string
	// Budget is how much WAL slots may retain; 0 if the disk is not known.
	Budget int64
	// Filling has a finding while the disk is in danger.
	Filling []topology.Finding
}

// Reading returns the last result. It is safe for concurrent use.
func (d *WALDisk) Reading() WALReading {
	if r := d.last.Load(); r != nil {
		return *r
	}
	return WALReading{}
}

// Check reads the free space. If it cannot read the server's settings, it goes by the last ones.
func (d *WALDisk) Check(ctx context.Context, w planner.World) (err error) {
	own, _ := w.Observation.Node(d.Server.Name())
	if own.Identity != d.readOf || time.Since(d.readAt) >= walSettingsEvery || len(d.Reading().Filling) > 0 {
		err = d.readSettings(ctx, own.Identity)
	}
	d.last.Store(d.settings.read(d.readOf, own))
	return err
}

func (d *WALDisk) readSettings(ctx context.Context, of topology.Identity) error {
	var s walSettings
	if err := d.Server.JSON(ctx, &s, walSettingsSQL); err != nil {
		return err
	}
	d.settings = s
	d.readOf = of
	d.readAt = time.Now()
	return nil
}

// read measures the free space. It returns nil if the server's settings have not been read yet.
func (s walSettings) read(of topology.Identity, own topology.NodeState) *WALReading {
	if !of.Known() {
		return nil
	}
	var free disk.Space
	err := errors.New("permission denied to read the setting data_directory: grant Healer's role pg_read_all_settings")
	if s.Directory != "" {
		free, err = disk.FreeForWAL(s.Directory, of.SystemID)
	}
	switch {
	case err == nil:
		return s.judge(free, own)
	case s.Limited:
		return &WALReading{}
	}
	return &WALReading{Unlimited: err.Error()}
}

func (s walSettings) judge(space disk.Space, own topology.NodeState) *WALReading {
	var most topology.Slot
	for _, slot := range own.Slots {
		if slot.RetainedBytes > most.RetainedBytes {
			most = slot
		}
	}
	r := &WALReading{
		Disk:   planner.Disk{FreeBytes: space.Free, MaxWALBytes: s.MaxWAL},
		Budget: walbudget.Of(space.Free, most.RetainedBytes, s.MaxWAL),
	}
	if !space.Filling(most.RetainedBytes, s.MaxWAL) {
		return r
	}
	f := codes.New("disk_filling").
		Findingf("the disk that holds pg_wal on %s has only %d MiB free", own.Name, space.Free>>20)
	if most.RetainedBytes > s.MaxWAL {
		f.Detail += fmt.Sprintf(", and slot %s retains %d MiB", most.Name, most.RetainedBytes>>20)
		if s.Oldest != "" {
			f.Remedy = "end the open transaction of " + s.Oldest +
				", which makes every logical slot retain WAL, or " + f.Remedy
		}
	}
	r.Filling = []topology.Finding{f}
	return r
}
