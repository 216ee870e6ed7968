package command

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/broker"
)

// filesPerPartition is what a partition has open at least: its active segment and the index of that.
const filesPerPartition = 2

// divideFiles makes the shares, so that neither a crowd of connections nor of topics can use up what the other needs:
// without a free descriptor a new partition or segment ends the process. A quarter is for connections, five eighths for the
// data directory (four of them for what partitions have open at least), and the rest for everything else.
func fileShares() (broker.FileShares, error) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return broker.FileShares{}, fmt.Errorf("ask how many files may be open: %w", err)
	}
	files := int(min(limit.Cur, 1<<30)) // the runtime has raised it as far as it may
	return broker.FileShares{Connections: files / 4, Data: files / 8 * 5, Partitions: files / 2 / filesPerPartition}, nil
}
