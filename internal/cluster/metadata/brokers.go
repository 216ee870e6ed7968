package metadata

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Broker is a node as Kafka clients see it.
type Broker struct {
	ID   int32
	Host string
	Port int32
	Rack string // empty if not set
	// Listeners are all its listeners, of which Host and Port repeat the first. It is empty if the
	// broker has only DefaultListener. See At.
	Listeners []Listener
	Nonce     ID // of its latest RegisterNode
}

// RegisterNode records a node's address and allocates a new producer ID block to it.
type RegisterNode struct {
	Node int32 `json:"node"` // at least 1
	// Nonce is random for each block requested. A proposal with an unknown outcome is retried with
	// the same nonce, and gets the same block until the node uses another nonce.
	Nonce ID `json:"nonce"`
	// Host and Port are the address advertised to Kafka clients.
	Host string `json:"host"`
	Port int32  `json:"port"`
	// Rack is the node's broker.rack: at most 255 bytes of printable ASCII, or empty.
	Rack string `json:"rack,omitempty"`
	// Listeners is Broker.Listeners. Any needs Version2.
	Listeners []Listener `json:"listeners,omitempty"`
}

func (c *RegisterNode) apply(s *State) Result {
	at, known := slices.BinarySearchFunc(s.nodes, c.Node, func(n registration, id int32) int { return cmp.Compare(n.id, id) })
	if known && s.view.brokers[at].Nonce == c.Nonce {
		return Result{ProducerIDBlock: s.nodes[at].block}
	}
	broker := Broker{ID: c.Node, Host: c.Host, Port: c.Port, Rack: c.Rack, Listeners: c.Listeners, Nonce: c.Nonce}
	if err := cmp.Or(broker.check(), broker.checkListeners(s.view.Version())); err != nil {
		return Result{Rejected: err}
	}
	if _, err := s.view.member(c.Node); err != nil && s.view.Version() >= Version2 {
		return Result{Rejected: err}
	}
	switch {
	case c.Nonce == ID{}:
		return Result{Rejected: fmt.Errorf("%w: node %d has nonce 0", ErrInvalidNode, c.Node)}
	case !known && len(s.nodes) == NodesMax:
		return Result{Rejected: fmt.Errorf("%w: node %d would be number %d, the limit is %d", ErrInvalidNode, c.Node, NodesMax+1, NodesMax)}
	case s.view.nextBlock > ProducerIDBlockMax:
		return Result{Rejected: ErrProducerIDBlocksExhausted}
	}
	next := *s.view
	next.brokers = slices.Clone(next.brokers)
	registered := registration{id: c.Node, block: s.view.nextBlock}
	if known {
		s.nodes[at], next.brokers[at] = registered, broker
	} else {
		s.nodes = slices.Insert(s.nodes, at, registered)
		next.brokers = slices.Insert(next.brokers, at, broker)
	}
	next.nextBlock++
	s.view = &next
	result := Result{ProducerIDBlock: registered.block}
	if n, ok := s.view.Node(c.Node); ok && !known {
		e := s.newEdit()
		e.registered(n)
		committed := s.commit(e)
		result.Moved, result.Membership = committed.Moved, committed.Membership
	}
	return result
}

// check validates a broker's ID, address and rack.
func (b Broker) check() error {
	if b.ID < 1 {
		return fmt.Errorf("%w: ID %d, must be positive", ErrInvalidNode, b.ID)
	}
	if b.Port < 1 || b.Port > 1<<16-1 {
		return fmt.Errorf("%w: node %d has port %d", ErrInvalidNode, b.ID, b.Port)
	}
	if err := CheckHost(b.Host); err != nil {
		return fmt.Errorf("%w: node %d has a %w", ErrInvalidNode, b.ID, err)
	}
	if err := CheckRack(b.Rack); err != nil {
		return fmt.Errorf("%w: node %d has a %w", ErrInvalidNode, b.ID, err)
	}
	return nil
}

// CheckRack validates a rack name. The empty name means no rack.
func CheckRack(rack string) error {
	if len(rack) > rackMax {
		return fmt.Errorf("rack of %d bytes, must be at most %d", len(rack), rackMax)
	}
	if i := firstUnprintable(rack); i >= 0 {
		return fmt.Errorf("rack %q with %q at byte %d, must be printable ASCII", rack, []rune(rack[i:])[0], i)
	}
	return nil
}

// firstUnprintable returns the index of the first byte that is not printable ASCII, or -1.
func firstUnprintable(text string) int {
	return strings.IndexFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

// CheckHost validates a host name or address that is advertised to clients.
func CheckHost(host string) error {
	if len(host) == 0 || len(host) > hostMax {
		return fmt.Errorf("host name of %d bytes, must be 1 to %d", len(host), hostMax)
	}
	for i := range len(host) {
		if c := host[i]; c <= ' ' || c > '~' {
			return fmt.Errorf("host name %q with %q at byte %d, must be printable ASCII without spaces", host, []rune(host[i:])[0], i)
		}
	}
	return nil
}

func (s *State) isRegistered(id int32) bool {
	_, known := s.view.Broker(id)
	return known
}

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
