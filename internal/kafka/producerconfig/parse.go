package producerconfig

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"net" //nolint:depguard // only to parse addresses
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// Error is a property that cannot be used. Value is empty if it may be a secret.
type Error struct{ Key, Value, Rule string }

// Error returns the rule.
func (e *Error) Error() string { return e.Rule }

// Parse returns the configuration for properties under Kafka's names, and for the layers that the
// program has built. Its error is an *Error.
func Parse(properties map[string]string, built clientsecurity.Layers) (*Config, error) {
	c := Default()
	if err := c.parseSecurity(properties, built); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		if err := c.apply(name, strings.TrimSpace(properties[name])); err != nil {
			return nil, err
		}
	}
	if err := c.Reconcile(); err != nil {
		return nil, err
	}
	if c.Brokers == nil {
		return nil, &Error{Key: "bootstrap.servers", Rule: "is required: HOST:PORT[,...]"}
	}
	return c, nil
}

func (c *Config) parseSecurity(properties map[string]string, built clientsecurity.Layers) (err error) {
	c.Security, err = clientsecurity.ParseWith(properties, built)
	if invalid, ok := errors.AsType[*clientsecurity.PropertyError](err); ok {
		return &Error{Key: invalid.Key, Rule: invalid.Rule}
	}
	if unused := c.Security.Unused; len(unused) > 0 {
		return &Error{Key: unused[0], Rule: "has no effect with security.protocol=" + string(c.Security.Protocol())}
	}
	for _, w := range c.Security.Warnings {
		c.Warn(w.Key, "%s", w.Rule)
	}
	return nil
}

func (c *Config) apply(name, value string) error {
	if clientsecurity.Owns(name) {
		return nil
	}
	if name == "bootstrap.servers" && strings.Contains(value, "@") {
		return &Error{Key: name, Rule: "must be HOST:PORT[,...], without a user name or password"}
	}
	if limit, ok := TuningLimits[name]; ok {
		n, err := strconv.ParseInt(value, 10, 64)
		if err == nil && (n > limit || n == -1 && name == "connections.max.idle.ms") { // -1 is no limit
			c.Warn(name, "%s=%d is above this client's limit; using %d", name, n, limit)
			value = strconv.FormatInt(limit, 10)
		}
	}
	switch err := c.Set(name, value); {
	case errors.Is(err, errUnknown):
		return checkOther(name, value)
	case err != nil:
		return &Error{name, value, err.Error()}
	}
	return nil
}

// checkOther checks a property that is not in Properties. An unknown name may be a misspelled
// password, so its error has no value.
func checkOther(name, value string) error {
	if kafkaName := KafkaNames[name]; slices.ContainsFunc(Properties, func(p Property) bool { return p.Name == kafkaName }) {
		return &Error{name, value, "is librdkafka's name: did you mean " + kafkaName + "?"}
	}
	u, known := findUnsupported(name)
	switch {
	case !known:
		return &Error{Key: name, Rule: errUnknown.Error() + Suggest(name)}
	case slices.ContainsFunc(u.holds, func(held string) bool { return strings.EqualFold(held, value) }):
		return nil
	case strings.HasSuffix(u.name, "."): // any name may follow a prefix
		value = ""
	}
	return &Error{name, value, u.reason}
}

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

// kafkaPort is the default port of a broker address, as in kcat.
const kafkaPort = "9092"

// ParseBrokers parses [PROTOCOL://]HOST[:PORT][,...]. PROTOCOL must be protocol.
func ParseBrokers(text string, protocol clientsecurity.Protocol) ([]string, error) {
	if strings.Contains(text, "@") {
		return nil, errors.New("must be HOST:PORT[,...], without a user name or password")
	}
	var brokers []string
	for address := range strings.SplitSeq(text, ",") {
		address = strings.TrimSpace(address)
		if prefix, rest, ok := strings.Cut(address, "://"); ok {
			if !strings.EqualFold(prefix, string(protocol)) {
				return nil, fmt.Errorf("%q is not HOST:PORT: the protocol must be %s, unless security.protocol changes it", address, protocol)
			}
			address = rest
		}
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			// There is no port, or this is an IPv6 address without brackets, which cannot have one.
			host, port = strings.TrimSuffix(strings.TrimPrefix(address, "["), "]"), kafkaPort
		}
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 || host == "" || strings.ContainsAny(host, " /[]") || strings.Contains(host, ":") && net.ParseIP(host) == nil {
			return nil, fmt.Errorf("%q is not HOST:PORT", address)
		}
		brokers = append(brokers, net.JoinHostPort(host, port))
	}
	return brokers, nil
}

// ParseBrokerList parses the value of bootstrap.servers. kcat also separates addresses with spaces,
// and both kcat and the Java client skip empty ones.
func ParseBrokerList(value string, protocol clientsecurity.Protocol) ([]string, error) {
	return ParseBrokers(strings.Join(strings.Fields(strings.ReplaceAll(value, ",", " ")), ","), protocol)
}
