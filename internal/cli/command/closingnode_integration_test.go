//go:build integration

package command

import (
	"io"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestEveryClientCommandSkipsANodeThatClosesConnections(t *testing.T) {
	database := pgtest.New(t, pgtest.Options{})
	for place, addClosingNode := range brokershim.ClosingNodePlaces {
		t.Run(place, func(t *testing.T) { runClientCommands(t, database, addClosingNode) })
	}
}

func runClientCommands(t *testing.T, database *pgtest.Server, bootstrapFor func(t testing.TB, broker string) string) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("XDG_CONFIG_HOME", dir)
	testcert.WriteFile(dir, "password", []byte("correct horse"))

	source := brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	mirrorTest{t}.want("topic create mirrored -b "+source, 0)
	testcert.WriteFile(dir, "source", []byte("bootstrap.servers="+bootstrapFor(t, source)))

	withBroker(t, filepath.Join(dir, "data"), func(_ *rawclient.Client, addr string) {
		setup := transactionTest{t, addr}
		setup.want("topic create t --partitions 1", 0, "created")
		setup.want("topic create conflicting --partitions 1 --config dedup.by=key --config dedup.conflict=dead-letter", 0, "created")
		testcert.WriteFile(dir, "conflict", []byte("a:1\na:2\n"))
		setup.want("produce conflicting -K : -f conflict", exitFailure, "conflicting lines: 2")
		setup.want("transaction enable", 0, "enabled")
		mirrorTest{t}.prepareOutbox(database, " -b "+addr)
		producer := setup.producer("open")
		defer producer.Close()
		setup.begin(producer, "record")

		bootstrap := bootstrapFor(t, addr)
		for _, line := range clientCommandLines {
			if flags, isCopier := strings.CutPrefix(line, "mirror run "); isCopier {
				defer mirrorTest{t}.startCopier(flags + " -b " + bootstrap).stop()
				mirrorTest{t}.await("mirror status -b "+addr, 0)
				continue
			}
			if line == "outbox run" {
				mirrorTest{t}.relayRow(" -b " + bootstrap).stop()
				continue
			}
			env := cmdutil.Env{In: strings.NewReader("a:1\n"), Out: io.Discard, Err: io.Discard, Now: time.Now, Random: rand.Float64}
			if err := runIn(t.Context(), env, line, "-b", bootstrap); err != nil {
				t.Errorf("%s: %v", line, err)
			}
		}
	}, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "group.initial.rebalance.delay.ms=0")
}

// Without their coordinators' topic, these commands ask every node. A node that is down leaves the
// metadata after some seconds, and here once the other node has been asked.
func TestListingsOutlastANodeThatClosesConnections(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		transactionTest{t, addr}.want("transaction enable", 0, "enabled")
		closing := brokershim.StartClosingNode(t)

		for line, listing := range map[string]kmsg.Key{"group list": kmsg.ListGroups, "transaction list": kmsg.ListTransactions} {
			asked := false
			shim := brokershim.Start(t, addr, func(req kmsg.Request, forward brokershim.Forward) kmsg.Response {
				asked = asked || req.Key() == listing.Int16()
				resp := forward(req)
				if metadata, ok := resp.(*kmsg.MetadataResponse); ok && !asked {
					metadata.Brokers = append(metadata.Brokers, closing)
				}
				return resp
			})

			if got := runAt(t, shim, line); got.code != 0 {
				t.Errorf("%s: %s", line, got.err)
			}
		}
	})
}
