//go:build integration

package repair_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// The disk cannot read a page of one of a replica's files. The replica becomes whole without an
// operator, whichever file that is and whichever error the disk reports.
func TestReplicaWithUnreadablePageIsRepaired(t *testing.T) {
	t.Parallel()
	turn := 0
	for _, suffix := range []string{".log", ".idx", ".base"} {
		for _, age := range []string{"oldest", "newest"} {
			errno := errfs.MediumErrnos[turn%len(errfs.MediumErrnos)]
			turn++

			t.Run(age+suffix, func(t *testing.T) {
				t.Parallel()
				nodetest.RunCorruptibleWith(t, nodetest.ScrubOften, func(t *testing.T, c *nodetest.Corruptible) {
					c.Stop(1)
					names := nodetest.FilesOf(t, c.Disk(1), 1, suffix)
					name := map[string]string{"oldest": names[0], "newest": names[len(names)-1]}[age]
					t.Log(filepath.Base(name), errno)
					c.SetDisk(1, errfs.NewBadPage(name, 0, errno).Wrap(c.Disk(1)))
					c.MustRestart(1)

					nodetest.Advance(time.Minute)
					c.AwaitFaults(nil, nil)
					c.AwaitLeader(1)
					c.Produce(1)
					c.AwaitIntactOn(3)
				})
			})
		}
	}
}
