package producerconfig

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// InFlightMax limits an idempotent producer's requests in flight to the size of the broker's
// deduplication window.
const InFlightMax = 5

// Reconcile applies Kafka 4's rules across properties: a default may be adjusted, with a warning,
// but a given value never is. Its error is an *Error whose rule names the properties involved.
func (c *Config) Reconcile() error {
	if err := c.reconcileIdempotence(); err != nil {
		return err
	}
	// Otherwise a record could time out before its first request does.
	if minimum := min(c.Linger+c.RequestTimeout, math.MaxInt32*time.Millisecond); c.DeliveryTimeout < minimum {
		const key = "delivery.timeout.ms"
		if value := strconv.FormatInt(c.DeliveryTimeout.Milliseconds(), 10); c.Given(key) {
			return &Error{key, value, fmt.Sprintf("%s=%s must be at least the sum of linger.ms=%d and request.timeout.ms=%d",
				key, value, c.Linger.Milliseconds(), c.RequestTimeout.Milliseconds())}
		}
		c.DeliveryTimeout = minimum
		c.Warn(key, "%s raised to %d, the sum of linger.ms and request.timeout.ms", key, minimum.Milliseconds())
	}
	if c.RetryBackoff > c.RetryBackoffMax {
		c.Warn("retry.backoff.ms", "retry.backoff.ms exceeds retry.backoff.max.ms=%d, which is used for every retry", c.RetryBackoffMax.Milliseconds())
	}
	return nil
}

// reconcileIdempotence decides whether the producer is idempotent. If idempotence is explicit, any
// conflict is an error. If it is the default, conflicting acks or retries turn it off with a
// warning, but too many requests in flight are an error, as in Kafka 4 (KAFKA-17927).
func (c *Config) reconcileIdempotence() error {
	if !c.Idempotence {
		return nil
	}
	const inFlight = "max.in.flight.requests.per.connection"
	var conflicts []string // KEY=VALUE, in the order of Kafka's checks
	if c.Retries == 0 {
		conflicts = append(conflicts, "retries=0")
	}
	if c.Acks != AcksAll {
		conflicts = append(conflicts, fmt.Sprintf("acks=%d", c.Acks))
	}
	explicit := c.Given("enable.idempotence")
	if c.InFlight > InFlightMax {
		if !explicit {
			return &Error{inFlight, strconv.Itoa(c.InFlight), fmt.Sprintf("%s=%d exceeds the idempotent producer's limit of %d: "+
				"set it to %[3]d, or also set enable.idempotence=false", inFlight, c.InFlight, InFlightMax)}
		}
		conflicts = append(conflicts, fmt.Sprintf("%s=%d", inFlight, c.InFlight))
	}
	if len(conflicts) == 0 {
		return nil
	}
	list := strings.Join(conflicts, " and ")
	if explicit {
		key, value, _ := strings.Cut(conflicts[0], "=")
		return &Error{key, value, fmt.Sprintf("enable.idempotence=true conflicts with %s: "+
			"it requires acks=all, retries above 0 and at most %d requests in flight", list, InFlightMax)}
	}
	c.Idempotence = false
	c.Warn("enable.idempotence", "idempotence is off because of %s: retries can create duplicates", list)
	return nil
}
