// Command shares checks that OnceMQ responds to the requests of share groups as Apache Kafka does.
//
//	# OnceMQ, against the outcomes in scenarios.txt
//	go test -tags integration ./test/conformance/shares
//	# Apache Kafka 4.4, which it starts, against the same
//	go run ./test/conformance/shares
//	# record Kafka's outcomes in scenarios.txt
//	go run ./test/conformance/shares --write
//
// scenarios.txt describes its own format, and gives the reason for each deliberate difference.
package main

import (
	_ "embed"

	"github.com/oncemq/oncemq/test/internal/stepscript"
)

//go:embed scenarios.txt
var scenarios string

// settings are those of both brokers.
var settings = []string{
	"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1",
	"transaction.state.log.num.partitions=1", "transaction.state.log.replication.factor=1",
	"group.share.min.record.lock.duration.ms=1000",
	// No member or lock expires, unless a scenario shortens the time.
	"group.share.session.timeout.ms=600000", "group.share.max.session.timeout.ms=600000",
	"group.share.record.lock.duration.ms=600000", "group.share.max.record.lock.duration.ms=600000",
}

// kafkaSettings make Kafka compute an assignment in the heartbeat that needs it.
var kafkaSettings = []string{
	"group.share.assignment.interval.ms=0", "group.share.assignor.offload.enable=false",
	"share.coordinator.state.topic.num.partitions=1", "transaction.state.log.min.isr=1",
}

var suite = stepscript.Suite{Name: "shares", Scenarios: scenarios, Settings: settings, KafkaSettings: kafkaSettings, Play: play}

func main() { suite.Main() }
