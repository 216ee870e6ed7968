package command

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/broker"
)

// fileShares divides RLIMIT_NOFILE so that neither connections nor partitions can starve the other.
// Connections get 2/8, and the data directory 5/8 for any number of partitions. The rest is for
// everything else.
func fileShares() (broker.FileShares, error) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return broker.FileShares{}, fmt.Errorf("get open file limit: %w", err)
	}
	files := int(min(limit.Cur, 1<<30)) // the Go runtime has already raised the soft limit
	return broker.FileShares{Connections: files / 4, Data: files / 8 * 5}, nil
}
