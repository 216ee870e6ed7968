package cli

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// bufferedRecordsMax limits unacknowledged records, because buffer.memory counts only their bytes
// and would let small ones pile up. It is several times the number in flight at full speed.
const bufferedRecordsMax = 50_000

// requestTimeoutOverhead is how much longer than request.timeout.ms the client waits before it
// closes the connection, so that the broker, which receives that timeout, reports it first.
const requestTimeoutOverhead = 10 * time.Second

// reconcile applies Kafka 4's rules across properties. given holds what the user set: a
// default may be adjusted, but an explicit value never is.
func (p *ProducerProperties) reconcile(given map[string]assignment) error {
	if err := p.reconcileIdempotence(given); err != nil {
		return err
	}
	timeout, timeoutGiven := given["delivery.timeout.ms"]
	if timeout.written == "message.timeout.ms" { // librdkafka lets it end a request early
		p.linger = min(p.linger, p.deliveryTimeout/2)
		p.requestTimeout = min(p.requestTimeout, p.deliveryTimeout-p.linger)
	}
	// Otherwise a record could time out before its first request does.
	if minimum := p.linger + p.requestTimeout; p.deliveryTimeout < minimum {
		if timeoutGiven {
			return fmt.Errorf("delivery.timeout.ms=%d must be at least the sum of linger.ms=%d and request.timeout.ms=%d",
				p.deliveryTimeout.Milliseconds(), p.linger.Milliseconds(), p.requestTimeout.Milliseconds())
		}
		p.deliveryTimeout = min(minimum, math.MaxInt32*time.Millisecond)
		p.note("delivery.timeout.ms raised to %d, the sum of linger.ms and request.timeout.ms", p.deliveryTimeout.Milliseconds())
	}
	if p.retryBackoff > p.retryBackoffMax {
		p.note("retry.backoff.ms exceeds retry.backoff.max.ms=%d, which is used for every retry", p.retryBackoffMax.Milliseconds())
	}
	return nil
}

// reconcileIdempotence decides whether the producer is idempotent. If idempotence is explicit, any
// conflict is an error. If it is the default, conflicting acks or retries turn it off with a note,
// but too many requests in flight are an error, as in Kafka 4 (KAFKA-17927).
//
// Fewer than inFlightMax are accepted, although franz-go always allows that many. Users lower the
// number to keep records in order, which the sequence numbers already do.
func (p *ProducerProperties) reconcileIdempotence(given map[string]assignment) error {
	if !p.idempotence {
		return nil
	}
	var conflicts []string
	if p.retries == 0 {
		conflicts = append(conflicts, "retries=0")
	}
	if p.acks != acksAll {
		conflicts = append(conflicts, fmt.Sprintf("acks=%d", p.acks))
	}
	_, asked := given["enable.idempotence"]
	if p.inFlight > inFlightMax {
		if !asked {
			return fmt.Errorf("max.in.flight.requests.per.connection=%d exceeds the idempotent producer's limit of %d: "+
				"set it to %[2]d, or also set enable.idempotence=false", p.inFlight, inFlightMax)
		}
		conflicts = append(conflicts, fmt.Sprintf("max.in.flight.requests.per.connection=%d", p.inFlight))
	}
	switch list := strings.Join(conflicts, " and "); {
	case len(conflicts) > 0 && asked:
		return fmt.Errorf("enable.idempotence=true conflicts with %s: it requires acks=all, retries above 0 and at most %d requests in flight", list, inFlightMax)
	case len(conflicts) > 0:
		p.idempotence = false
		p.note("idempotence is off because of %s: retries can create duplicates", list)
	}
	return nil
}

func (p *ProducerProperties) note(format string, args ...any) {
	p.Notes = append(p.Notes, fmt.Sprintf(format, args...))
}

// batchBytesMin is the lowest batch limit that franz-go accepts in its configuration.
const batchBytesMin = 512

// options converts the properties to franz-go options. random must return numbers in [0, 1). The
// client keeps what batchLimit returns at its first record, and fails any larger record.
func (p *ProducerProperties) options(random func() float64, batchLimit func() int64) []kgo.Opt {
	options := []kgo.Opt{
		kgo.BrokerMaxWriteBytes(p.requestBytes),
		kgo.ClientID(p.clientID),
		kgo.ConnIdleTimeout(p.connectionIdle),
		kgo.DialTimeout(p.connectionSetup),
		kgo.DisableClientMetrics(),
		kgo.MaxBufferedBytes(p.bufferBytes),
		kgo.MaxBufferedRecords(bufferedRecordsMax),
		kgo.MetadataMaxAge(p.metadataAge),
		kgo.MetadataMinAge(min(p.metadataAge, metadataMinAge)),
		kgo.ProduceRequestTimeout(p.requestTimeout),
		kgo.ProducerBatchCompression(p.codec),
		kgo.ProducerBatchMaxBytesFn(func(topic string) int32 {
			if topic == "" { // the client is validating its configuration
				return batchBytesMin
			}
			return int32(batchLimit())
		}),
		kgo.ProducerLinger(p.linger),
		kgo.RecordDeliveryTimeout(p.deliveryTimeout),
		kgo.RecordRetries(p.retries),
		kgo.RequestTimeoutOverhead(min(p.requestTimeout, requestTimeoutOverhead)),
		kgo.RetryBackoffFn(p.backoff(random)),
	}
	switch p.acks {
	case acksNone:
		options = append(options, kgo.RequiredAcks(kgo.NoAck()))
	case acksLeader:
		options = append(options, kgo.RequiredAcks(kgo.LeaderAck()))
	default:
		options = append(options, kgo.RequiredAcks(kgo.AllISRAcks()))
	}
	if !p.idempotence {
		return append(options, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(p.inFlight))
	}
	// Without this option the client waits forever for a request in flight, ignoring
	// delivery.timeout.ms, retries and an abort. Its documented risk, resending a record with an
	// unknown outcome as a new record, does not apply: this package never resends a failed record.
	return append(options, kgo.AllowIdempotentProduceCancellation())
}

func (p *ProducerProperties) backoff(random func() float64) func(int) time.Duration {
	return backoff(p.retryBackoff, p.retryBackoffMax, random)
}
