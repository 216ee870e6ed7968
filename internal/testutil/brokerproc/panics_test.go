//go:build integration

package brokerproc

import (
	"testing"

	"github.com/oncemq/oncemq/internal/base/panics"
)

func TestContainedPanicEndsTheProcess(t *testing.T) {
	b, err := Start(Config{Wrapper: []string{"sh", "-c", `echo "$0"; exec sleep 60`, panics.LogMessage}})
	if err != nil {
		t.Fatal(err)
	}
	if code, err := b.Wait(t.Context()); err != nil || code != -1 {
		t.Errorf("exit code %d, error %v; want the process to be killed", code, err)
	}
}
