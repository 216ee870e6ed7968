package quota

import (
	"fmt"
	"maps"
	"slices"
)

// EntitiesMax limits the entities that have quotas.
const EntitiesMax = 10_000

// Rates are an entity's quotas by Kind. 0 means none.
type Rates [Kinds]float64

// Change sets and removes quotas of one entity.
type Change struct {
	Entity
	// Rates are the new rates by key. 0 removes a quota, and other quotas stay as they are.
	Rates map[string]float64 `json:"rates"`
}

// Set is an immutable set of quotas. The empty set is nil.
type Set struct {
	rates map[Entity]Rates // none is zero
	kinds [Kinds]bool      // those that some entity has
}

// With returns the set after the changes. The error wraps ErrInvalid.
func (s *Set) With(changes []Change) (*Set, error) {
	changed := map[Entity]Rates{}
	for _, c := range changes {
		rates, again := changed[c.Entity]
		if !again {
			rates = s.Rates(c.Entity)
		}
		rates, err := c.apply(rates)
		if err != nil {
			return nil, err
		}
		changed[c.Entity] = rates
	}

	// Tools such as Strimzi set every quota again and again, which must not copy all the others.
	maps.DeleteFunc(changed, func(e Entity, rates Rates) bool { return rates == s.Rates(e) })
	if len(changed) == 0 {
		return s, nil
	}

	next := map[Entity]Rates{}
	if s != nil {
		next = maps.Clone(s.rates)
	}
	for e, rates := range changed {
		next[e] = rates
		if rates == (Rates{}) {
			delete(next, e)
		}
	}
	switch {
	case len(next) > EntitiesMax:
		return nil, fmt.Errorf("%w: at most %d entities can have quotas: delete some, or use defaults", ErrInvalid, EntitiesMax)
	case len(next) == 0:
		return nil, nil
	}
	set := &Set{rates: next}
	for _, rates := range next {
		for kind, rate := range rates {
			set.kinds[kind] = set.kinds[kind] || rate != 0
		}
	}
	return set, nil
}

// has reports whether any entity has a quota of a kind.
func (s *Set) has(kind Kind) bool { return s != nil && s.kinds[kind] }

func (c Change) apply(rates Rates) (Rates, error) {
	if err := c.Check(); err != nil {
		return rates, err
	}
	for _, key := range slices.Sorted(maps.Keys(c.Rates)) { // every node reports the same error
		kind, err := c.Kind(key)
		if err == nil && c.Rates[key] != 0 {
			err = kind.Check(c.Rates[key])
		}
		if err != nil {
			return rates, err
		}
		rates[kind] = c.Rates[key]
	}
	return rates, nil
}

// Entities returns the entities that have quotas, sorted. The caller owns the slice.
func (s *Set) Entities() []Entity {
	if s == nil {
		return nil
	}
	return slices.SortedFunc(maps.Keys(s.rates), Entity.Compare)
}

// Rates returns the quotas that are set on exactly this entity.
func (s *Set) Rates(e Entity) Rates {
	if s == nil {
		return Rates{}
	}
	return s.rates[e]
}

// Changes returns the changes that build the set from the empty one, sorted by entity.
func (s *Set) Changes() []Change {
	var changes []Change
	for _, e := range s.Entities() {
		c := Change{e, map[string]float64{}}
		for kind, rate := range s.rates[e] {
			if rate != 0 {
				c.Rates[Kind(kind).String()] = rate
			}
		}
		changes = append(changes, c)
	}
	return changes
}

// Client is who sent a request. User is its principal without the type.
type Client struct {
	User, ID string
	ip       string // only for Connections
}

// match returns the entity whose quota of a kind applies to a client, by Kafka's precedence, and
// its rate. The rate is 0 if there is none.
func (s *Set) match(c Client, kind Kind) (Entity, float64) {
	if !s.has(kind) {
		return Entity{}, 0
	}
	if kind == Connections {
		for _, e := range [...]Entity{{IP: Part{Name: c.ip}}, {IP: Part{Default: true}}} {
			if rate := s.rates[e][kind]; rate != 0 {
				return e, rate
			}
		}
		return Entity{}, 0
	}
	for _, user := range [...]Part{{Name: c.User}, {Default: true}, {}} {
		for i, id := range [...]Part{{Name: c.ID}, {Default: true}, {}} {
			if i == 0 && c.ID == "" {
				continue // it would stand for the absent part, ahead of the default
			}
			if e := (Entity{User: user, ClientID: id}); s.rates[e][kind] != 0 {
				return e, s.rates[e][kind]
			}
		}
	}
	return Entity{}, 0
}
