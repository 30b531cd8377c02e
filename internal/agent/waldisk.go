package agent

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"healer/internal/agent/disk"
	"healer/planner"
	"healer/topology"
)

// walSettingsEvery is how often the server's data_directory and WAL size limits are read.
const walSettingsEvery = 30 * time.Second

// walSettingsSQL reads those settings. The directory is null if the role may not read data_directory.
const walSettingsSQL = `SELECT jsonb_build_object('directory', (SELECT setting FROM pg_settings WHERE name = 'data_directory'),
	'max_wal', pg_size_bytes(current_setting('max_wal_size')), 'limited', current_setting('max_slot_wal_keep_size') <> '-1')`

type walSettings struct {
	Directory string `json:"directory"`
	MaxWAL    int64  `json:"max_wal"`
	// Limited is true if max_slot_wal_keep_size limits the WAL that slots retain.
	Limited bool `json:"limited"`
}

// walDisk tracks the free disk space for the WAL of the agent's own server. It is safe for concurrent use.
type walDisk struct{ last atomic.Pointer[walReading] }

type walReading struct {
	planner.Disk
	// unlimited says why nothing limits the WAL that is retained for a lost node; empty if there is a limit.
	unlimited string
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
			if own.Identity != readOf || time.Since(readAt) >= walSettingsEvery {
				if now, err := o.readWALSettings(ctx); err == nil {
					settings, readOf, readAt = now, own.Identity, time.Now()
				}
			}
			o.disk.last.Store(settings.read(readOf))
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
func (s walSettings) read(of topology.Identity) *walReading {
	if !of.Known() {
		return nil
	}
	free, err := int64(0), errors.New("its role may not read data_directory, which takes pg_read_all_settings")
	if s.Directory != "" {
		free, err = disk.FreeForWAL(s.Directory, of.SystemID)
	}
	switch {
	case err == nil:
		return &walReading{Disk: planner.Disk{FreeBytes: free, MaxWALBytes: s.MaxWAL}}
	case s.Limited:
		return &walReading{}
	}
	return &walReading{unlimited: err.Error()}
}
