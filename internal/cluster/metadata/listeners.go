package metadata

import (
	"fmt"
	"slices"
	"strings"
)

const (
	// DefaultListener is the name of the only listener of a broker without Listeners.
	DefaultListener = "default"
	// ListenersMax limits the listeners of a broker.
	ListenersMax = 16

	listenerNameMax = 64
)

// Listener is the address that a broker advertises to the clients of one of its Kafka listeners.
type Listener struct {
	Name string `json:"name"`
	Host string `json:"host"`
	Port int32  `json:"port"`
}

// At returns the broker with the Host and Port of a listener, and false if it has no such listener.
func (b Broker) At(listener string) (Broker, bool) {
	for _, l := range b.Listeners {
		if l.Name == listener {
			b.Host, b.Port = l.Host, l.Port
			return b, true
		}
	}
	return b, len(b.Listeners) == 0 && listener == DefaultListener
}

// CheckListenerName validates the name of a listener.
func CheckListenerName(name string) error {
	invalid := func(c rune) bool { return (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '_' }
	if name == "" || len(name) > listenerNameMax || strings.ContainsFunc(name, invalid) {
		return fmt.Errorf("invalid listener name %.100q: must be 1 to %d of a-z, 0-9 and _", name, listenerNameMax)
	}
	return nil
}

// checkListeners validates the listeners of a broker in a cluster of the given version.
func (b Broker) checkListeners(version Version) error {
	switch {
	case len(b.Listeners) > 0 && version < Version2:
		return fmt.Errorf("named listeners: %w", ErrNotFinalized)
	case len(b.Listeners) > ListenersMax:
		return fmt.Errorf("%w: node %d has %d listeners, the limit is %d", ErrInvalidNode, b.ID, len(b.Listeners), ListenersMax)
	}
	for i, l := range b.Listeners {
		if err := CheckListenerName(l.Name); err != nil {
			return fmt.Errorf("%w: node %d has an %w", ErrInvalidNode, b.ID, err)
		}
		if slices.ContainsFunc(b.Listeners[:i], func(other Listener) bool { return other.Name == l.Name }) {
			return fmt.Errorf("%w: node %d has two listeners named %s", ErrInvalidNode, b.ID, l.Name)
		}
		if err := (Broker{ID: b.ID, Host: l.Host, Port: l.Port}).check(); err != nil {
			return fmt.Errorf("listener %s: %w", l.Name, err)
		}
	}
	return nil
}
