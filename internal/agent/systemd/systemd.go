// Package systemd tells the service manager that the process is ready, alive or stopping; see sd_notify(3). Without a
// service manager it does nothing.
package systemd

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
)

// Supervise reports that the process is ready, and then keeps the watchdog (WatchdogSec) satisfied until ctx ends, when
// it reports that the process is stopping. It calls alive before each watchdog notification. If alive blocks, no
// notification is sent, and the service manager restarts the process.
func Supervise(ctx context.Context, log *slog.Logger, alive func()) {
	notified := notifyManager(log, daemon.SdNotifyReady)
	defer notifyManager(log, daemon.SdNotifyStopping)
	within, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		log.Warn("cannot notify the service manager's watchdog: WATCHDOG_USEC is invalid", "error", err)
	}
	if !notified || within <= 0 {
		<-ctx.Done()
		return
	}
	// Half of the time, as sd_watchdog_enabled(3) advises.
	tick := time.NewTicker(within / 2)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
			alive()
			notifyManager(log, daemon.SdNotifyWatchdog)
		}
	}
}

// ShowStatus sets the status line that the service manager shows for the process.
func ShowStatus(log *slog.Logger, format string, args ...any) {
	notifyManager(log, "STATUS="+fmt.Sprintf(format, args...))
}

// notifyManager sends a notification, and reports whether there is a service manager to receive it.
func notifyManager(log *slog.Logger, state string) bool {
	notified, err := daemon.SdNotify(false, state)
	if err != nil {
		log.Warn("cannot notify the service manager", "state", state, "error", err)
	}
	return notified
}
