package command

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/broker"
)

// filesPerPartition is the minimum number of files a partition keeps open: its active segment and
// that segment's index.
const filesPerPartition = 2

// fileShares divides RLIMIT_NOFILE so that neither connections nor partitions can starve the other:
// failing to open a new partition or segment is fatal. Connections get 2/8 and the data directory
// 5/8, of which 4/8 cover active segments. The rest is for everything else.
func fileShares() (broker.FileShares, error) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return broker.FileShares{}, fmt.Errorf("get open file limit: %w", err)
	}
	files := int(min(limit.Cur, 1<<30)) // the Go runtime has already raised the soft limit
	return broker.FileShares{Connections: files / 4, Data: files / 8 * 5, Partitions: files / 2 / filesPerPartition}, nil
}
