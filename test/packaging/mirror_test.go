//go:build integration

package packaging_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/mirrorcmd"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

const plaintextMirror = `mirror: {enabled: true, source: {bootstrap: "kafka:9092"}, groups: billing}`

// scrapeCopier returns the metrics of a copier that has just started.
func scrapeCopier(t *testing.T, source string) string {
	t.Helper()
	return scrapeCommand(t, mirrorcmd.Command(), "oncemq_mirror_", "run", "--from", source, "-b", brokertest.Start(t, 1).Addr(1))
}

// checkCopier runs the Deployment of securedValues against the running pods.
func (s *statefulSet) checkCopier() {
	t := s.t
	source := brokertest.Start(t, 1).Addr(1)
	client := kafkatest.NewFranz(t, kgo.SeedBrokers(source))
	defer client.Close()
	if _, err := kadm.NewClient(client).CreateTopics(t.Context(), 1, 1, nil, "orders.eu", "ordersXus"); err != nil {
		t.Fatal(err)
	}
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders.eu", Value: []byte("copied")}).FirstErr(); err != nil {
		t.Fatal(err)
	}

	s.secrets["old"] = t.TempDir()
	testcert.WriteFile(s.secrets["old"], "client.properties", []byte("bootstrap.servers="+source))
	s.writeAdminProperties("new")

	// The source has no ACLs to copy, and a mirror that no application may use would be a difference.
	s.pods[1].exec("acl", "allow", "User:shop", "--produce", "--topic", "orders.eu")
	copier, metrics := s.startClient("copier")

	awaitMetric(t, metrics, `oncemq_mirror_checkpoint_timestamp_seconds [1-9]`)
	if status := s.pods[1].exec("mirror", "status"); !strings.Contains(status, "orders.eu") || strings.Contains(status, "ordersXus") {
		t.Errorf("status = %q, want only the topic that mirror.topics selects", status)
	}
	if got := s.pods[1].exec("consume", "orders.eu", "-e"); got != "copied\n" {
		t.Errorf("consumed %q from the mirror", got)
	}
	copier.stop()
}

// checkCopierAsAdmin runs the Deployment of plaintextMirror, which has no Secret of its own.
func (s *statefulSet) checkCopierAsAdmin() {
	source := brokertest.Start(s.t, 1).Addr(1)
	s.addresses["kafka:9092"] = source
	s.container("").exec("topic", "create", "orders", "-b", "kafka:9092")

	copier, metrics := s.startClient("copier")
	awaitMetric(s.t, metrics, `oncemq_mirror_checkpoint_timestamp_seconds [1-9]`)
	copier.stop()
}

func TestChartKeepsCopierApartFromBrokers(t *testing.T) {
	t.Parallel()
	container := renderClient(t, "copier", plaintextMirror)
	if args := container.Args; !slices.Contains(args, "--from=kafka:9092") || !slices.Contains(args, "--groups=billing") {
		t.Errorf("arguments = %q, want the source and the groups", args)
	}
}
