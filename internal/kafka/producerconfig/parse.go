package producerconfig

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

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
