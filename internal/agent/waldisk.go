package agent

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"healer/internal/file/disk"
	"healer/internal/rules/walbudget"
	"healer/planner"
	"healer/topology"
)

// walSettingsEvery is how often the server's data_directory and WAL size limits are read.
const walSettingsEvery = 30 * time.Second

// walSettingsSQL reads those settings. The directory is null if the role may not read data_directory.
const walSettingsSQL = `SELECT jsonb_build_object('directory', (SELECT setting FROM pg_settings WHERE name = 'data_directory'),
	'max_wal', pg_size_bytes(current_setting('max_wal_size')), 'limited', current_setting('max_slot_wal_keep_size') <> '-1',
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

// walDisk tracks the free disk space for the WAL of the agent's own server. It is safe for concurrent use.
type walDisk struct{ last atomic.Pointer[walReading] }

type walReading struct {
	planner.Disk
	// unlimited says why nothing limits the WAL that is retained for a lost node; empty if there is a limit.
	unlimited string
	// budget is how much WAL slots may retain; 0 if the disk is not known.
	budget int64
	// filling has a finding while the disk is in danger.
	filling []topology.Finding
}

func (d *walDisk) reading() walReading {
	if r := d.last.Load(); r != nil {
		return *r
	}
	return walReading{}
}

// watchDisk reads the free space after each observation. It has its own loop, so that a hanging file system blocks nothing
// else.
func (o *observer) watchDisk(ctx context.Context) {
	var settings walSettings
	var readOf topology.Identity
	var readAt time.Time
	for {
		newer := o.view.newer()
		if own, _ := o.view.observation().Node(o.node); own.Reachable {
			if own.Identity != readOf || time.Since(readAt) >= walSettingsEvery || len(o.disk.reading().filling) > 0 {
				if now, err := o.readWALSettings(ctx); err == nil {
					settings, readOf, readAt = now, own.Identity, time.Now()
				}
			}
			o.disk.last.Store(settings.read(readOf, own))
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

func (o *observer) readWALSettings(ctx context.Context) (s walSettings, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	err = o.servers[o.node].JSON(ctx, &s, walSettingsSQL)
	return s, err
}

// read measures the free space. It returns nil if the server's settings have not been read yet.
func (s walSettings) read(of topology.Identity, own topology.NodeState) *walReading {
	if !of.Known() {
		return nil
	}
	free, err := disk.Space{}, errors.New("permission denied to read the setting data_directory: grant Healer's role pg_read_all_settings")
	if s.Directory != "" {
		free, err = disk.FreeForWAL(s.Directory, of.SystemID)
	}
	switch {
	case err == nil:
		return s.judge(free, own)
	case s.Limited:
		return &walReading{}
	}
	return &walReading{unlimited: err.Error()}
}

func (s walSettings) judge(space disk.Space, own topology.NodeState) *walReading {
	var most topology.Slot
	for _, slot := range own.Slots {
		if slot.RetainedBytes > most.RetainedBytes {
			most = slot
		}
	}
	r := &walReading{Disk: planner.Disk{FreeBytes: space.Free, MaxWALBytes: s.MaxWAL}, budget: walbudget.Of(space.Free, most.RetainedBytes, s.MaxWAL)}
	if !space.Filling(most.RetainedBytes, s.MaxWAL) {
		return r
	}
	f := topology.Finding{
		Code: "disk_filling", Detail: fmt.Sprintf("the disk that holds pg_wal on %s has only %d MiB free", own.Name, space.Free>>20),
		Remedy: "free space on that disk: PostgreSQL stops when it is full",
	}
	if most.RetainedBytes > s.MaxWAL {
		f.Detail += fmt.Sprintf(", and slot %s retains %d MiB", most.Name, most.RetainedBytes>>20)
		if s.Oldest != "" {
			f.Remedy = "end the open transaction of " + s.Oldest + ", which makes every logical slot retain WAL, or " + f.Remedy
		}
	}
	r.filling = []topology.Finding{f}
	return r
}
