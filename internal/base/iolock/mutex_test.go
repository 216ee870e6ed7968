package iolock_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
)

// With a sync.Mutex this test would never end.
func TestWaitersTakeTurnsInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m iolock.Mutex
		var all sync.WaitGroup
		start := time.Now()
		for i := range 5 {
			all.Go(func() {
				m.Lock()
				defer m.Unlock()
				if waited, want := time.Since(start), time.Duration(i)*time.Hour; waited != want {
					t.Errorf("goroutine %d waited %v, want %v", i, waited, want)
				}
				<-time.After(time.Hour)
			})
			synctest.Wait()
		}
		all.Wait()
	})
}

func TestMutexExcludes(t *testing.T) {
	var m iolock.Mutex
	var all sync.WaitGroup
	count := 0
	for range 8 {
		all.Go(func() {
			for range 1000 {
				m.Lock()
				count++
				m.Unlock()
			}
		})
	}
	all.Wait()
	if count != 8000 {
		t.Errorf("count = %d, want 8000", count)
	}
}
