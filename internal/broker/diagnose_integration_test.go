//go:build integration

package broker_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// twoFounders returns the configurations of a two-node cluster.
func twoFounders(t *testing.T) (configs [2]broker.Config) {
	founders := []string{freeAddr(t), freeAddr(t)}
	for i, address := range founders {
		configs[i] = testConfig(t)
		configs[i].Listen, configs[i].HTTP = freeAddr(t), freeAddr(t)
		configs[i].PeerListen, configs[i].Founders = address, founders
	}
	return configs
}

// startInBackground starts a broker that waits for its peers. stop ends the wait, or the broker.
func startInBackground(t *testing.T, cfg broker.Config) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		b, err := broker.Start(ctx, cfg)
		if err == nil {
			<-ctx.Done()
			err = b.Close()
		} else if ctx.Err() != nil {
			return
		}
		if err != nil {
			t.Error(err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// /readyz and the log name the missing node at bootstrap, while serving and at a restart.
func TestWaitingNodeNamesMissingPeers(t *testing.T) {
	t.Parallel()
	configs := twoFounders(t)
	var log logtest.Buffer
	configs[0].Logger = slog.New(slog.NewTextHandler(&log, nil))
	readyz := func() string { return httpText(configs[0].HTTP, "/readyz") }
	const notReady = "503 Service Unavailable\nnot ready\n"
	missing := configs[1].PeerListen

	stop := startInBackground(t, configs[0])
	awaitText(t, readyz, notReady+"waiting for the founders of the cluster: founder 2 ("+missing+"): no response\n")
	awaitText(t, log.String, `waiting="founder 2 (`+missing+`): no response"`)
	second := start(t, configs[1])
	awaitText(t, readyz, "200 OK\nok\n")

	if err := second.Close(); err != nil {
		t.Fatal(err)
	}
	noMajority := notReady + "waiting for a majority of the founders; not connected: " + missing + "\n"
	awaitText(t, readyz, noMajority)
	stop()
	startInBackground(t, configs[0])
	awaitText(t, readyz, noMajority)
	awaitText(t, log.String, "not_connected="+missing)
}

// One configuration file on all nodes makes them advertise the same address. The node that
// registers second sees it.
func TestSharedAdvertisedAddressIsLogged(t *testing.T) {
	t.Parallel()
	configs := twoFounders(t)
	configs[1].Advertise = configs[0].Listen
	var log logtest.Buffer
	for _, cfg := range configs {
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		startInBackground(t, cfg)
	}
	awaitText(t, log.String, "advertises the same address")
}
