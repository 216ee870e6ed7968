//go:build integration

package javaclient

import "testing"

// The Admin client can set what Debezium sets, and every value that Kafka's own definitions accept,
// except for features that do not exist. It reads each value back as Kafka would describe it.
func TestTopicConfigsAcceptKafkasRanges(t *testing.T) {
	const want = `cleanup.policy=delete
retention.bytes=-1
retention.ms=9223372036854775807
narrower max.decompressed.message.bytes
narrower remote.storage.enable
narrower unclean.leader.election.enable
`
	if got := runJava(t, "TopicConfigs.java", startBroker(t).Addr()); got != want {
		t.Errorf("output:\n%swant:\n%s", got, want)
	}
}
