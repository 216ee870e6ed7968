package command

import (
	"errors"
	"log/slog"
	"os"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/key"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/node"
)

// Exit codes. They are a stable interface: scripts and service managers use them to decide whether
// a restart can help.
const (
	exitFailure = 1
	exitUsage   = 2
	exitInUse   = 3
	exitNewer   = 4
	exitCorrupt = 5
	// exitNotFound is a result of `key get`, as opposed to a failure to get one.
	exitNotFound = 6
	// exitInterrupted is what a shell reports for a process that was killed by Ctrl-C.
	exitInterrupted = 130
)

func exitCode(err error) int {
	if err == nil {
		return 0
	}
	if _, ok := errors.AsType[cmdutil.Failure](err); !ok {
		return exitUsage
	}
	switch {
	case errors.Is(err, cmdutil.ErrInterrupted):
		return exitInterrupted
	case errors.Is(err, key.ErrNotFound):
		return exitNotFound
	case errors.Is(err, datadir.ErrInUse), errors.Is(err, node.ErrSuperseded), errors.Is(err, backup.ErrInUse):
		return exitInUse
	case errors.Is(err, datadir.ErrNewerFormat), errors.Is(err, backup.ErrNewerFormat):
		return exitNewer
	case errors.Is(err, datadir.ErrCorrupt), errors.Is(err, bootstrap.ErrEmptied), errors.Is(err, node.ErrNoCluster),
		errors.Is(err, node.ErrRejected), errors.Is(err, backup.ErrCorrupt):
		return exitCorrupt
	case errors.Is(err, bootstrap.ErrFounders), errors.Is(err, bootstrap.ErrJoin), errors.Is(err, node.ErrWrongCluster),
		errors.Is(err, broker.ErrNoSuperUser):
		return exitUsage
	default:
		return exitFailure
	}
}

// exitOnFatal exits the process of a broker. After a failed write or fsync
// the disk state is unknown until the next start reads it back, so any further response could be
// wrong. The same holds if another process runs as this node.
func exitOnFatal(logger *slog.Logger, err error) {
	if errors.Is(err, node.ErrSuperseded) {
		logger.Error("another process is running as this node; exiting", "error", err)
		os.Exit(exitInUse)
	}
	if errors.Is(err, node.ErrRejected) {
		logger.Error("this node is no longer part of the cluster; exiting", "error", err)
		os.Exit(exitCorrupt)
	}
	logger.Error("storage failure; exiting to avoid acknowledging data that may not be on disk", "error", err)
	os.Exit(exitFailure)
}
