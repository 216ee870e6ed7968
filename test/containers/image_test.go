//go:build integration && linux

package containers_test

import "testing"

func TestImageKeepsRecordsAcrossRestart(t *testing.T) {
	c := start(t, "-p", "127.0.0.1:9092:9092", "-e", "ONCEMQ_ADVERTISE=localhost:9092", image)
	c.awaitReady(t)
	run(t, "", hostBinary, "topic", "create", "payments")
	run(t, "invoice 1\n", hostBinary, "produce", "payments")
	docker(t, "restart", string(c))
	c.awaitReady(t)
	if got := run(t, "", hostBinary, "consume", "payments", "-e"); got != "invoice 1" {
		t.Errorf("consumed %q, want the record", got)
	}
}
