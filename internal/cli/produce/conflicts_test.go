package produce

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/oncemqtest"
)

// allowOnlyWrite leaves anonymous clients the rights of a producer on a topic.
func allowOnlyWrite(t *testing.T, cluster *oncemqtest.Cluster, topic string) {
	t.Helper()
	client, err := kgo.NewClient(append(adminclient.Options(), kgo.SeedBrokers(cluster.Addrs()...))...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	setMode := func(mode string) {
		_, err := adminclient.Call(t.Context(), client.SeedBrokers()[0], adminapi.SetACLMode, adminapi.ACLModeArguments{Mode: mode}, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
	}

	setMode("audit")
	allow := func() *kadm.ACLBuilder {
		return kadm.NewACLs().Allow("User:ANONYMOUS").ResourcePatternType(kadm.ACLPatternLiteral)
	}
	for _, acls := range []*kadm.ACLBuilder{
		allow().Topics(topic).Operations(kadm.OpWrite, kadm.OpDescribeConfigs),
		allow().Clusters().Operations(kadm.OpAlter), // or the broker refuses to lock its caller out
	} {
		if created, err := kadm.NewClient(client).CreateACLs(t.Context(), acls); err != nil || created[0].Err != nil {
			t.Fatal(created, err)
		}
	}
	setMode("enforce")
}

func TestWriteOnlyUserLearnsOfFewConflicts(t *testing.T) {
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 1, map[string]string{"dedup.by": "header", "dedup.conflict": "drop"})
	allowOnlyWrite(t, cluster, "t")
	line := func(id, amount int) string { return fmt.Sprintf(`{"id":%d,"amount":%d}`+"\n", id, amount) }

	for range 2 {
		if _, stderr, err := produceBatch(t, cluster, strings.Repeat(line(1, 70), 50), "t", "--idempotency-field", "id"); err != nil {
			t.Fatalf("a run without conflicts fails: %s", stderr)
		}
	}

	var guesses strings.Builder
	for amount := range 100 {
		guesses.WriteString(line(1, amount))
	}
	marks, stderr, err := produceBatch(t, cluster, guesses.String()+line(2, 0), "t", "--idempotency-field", "id")
	if err == nil || len(marks) != 101 {
		t.Fatalf("%d marks and error %v, want a failure: %s", len(marks), err, stderr)
	}
	// A slow machine regains a few outcomes for the lines that are sent again.
	if !slices.Equal(marks[:10], slices.Repeat([]string{"duplicate conflict"}, 10)) ||
		!slices.Equal(marks[50:], append(slices.Repeat([]string{"duplicate unknown"}, 50), "")) {
		t.Errorf("marks = %q, want 10 conflicts, then unknown duplicates, and the last line stored", marks)
	}
}
