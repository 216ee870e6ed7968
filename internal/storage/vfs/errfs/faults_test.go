package errfs_test

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestFaultsDelayHangAndFailSelectedOperations(t *testing.T) {
	const healsAfter = time.Minute
	mkdir := []errfs.Kind{errfs.OpMkdirAll}
	for _, tc := range []struct {
		fault errfs.Fault
		took  time.Duration
		err   error
		hits  int
	}{
		{errfs.Fault{Delay: time.Second}, time.Second, nil, 1},
		{errfs.Fault{Delay: time.Hour}, healsAfter, nil, 1},
		{errfs.Fault{Kinds: mkdir, Path: "orders", Hang: true}, healsAfter, nil, 1},
		{errfs.Fault{Kinds: mkdir, Delay: time.Second, Errno: syscall.EIO}, time.Second, syscall.EIO, 1},
		{errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Hang: true}, 0, nil, 0},
		{errfs.Fault{Path: "events", Hang: true}, 0, nil, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var faults errfs.Faults
			faults.Set(tc.fault)
			defer time.AfterFunc(healsAfter, func() { faults.Set() }).Stop()
			start := time.Now()
			err := errfs.Wrap(memfs.New(), &faults).MkdirAll("/data/orders-0")
			if took := time.Since(start); took != tc.took || !errors.Is(err, tc.err) || faults.Hits() != tc.hits {
				t.Errorf("%v: took %v with error %v and %d hits, want %v, %v and %d",
					tc.fault, took, err, faults.Hits(), tc.took, tc.err, tc.hits)
			}
		})
	}
}
