package schemaregistry

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// rule is a rule of a data contract, which Confluent's serializers and deserializers apply.
type rule struct {
	Name     string `json:"name"`
	Mode     string `json:"mode"`
	Disabled bool   `json:"disabled"`
}

// checkNoWriteRule returns an error if a schema's ruleSet, which may be nil, has an enabled rule for
// writers. Such a rule may encrypt a field or forbid a value, and an Encoder applies none. Migration
// rules concern only readers.
func checkNoWriteRule(ruleSet json.RawMessage) error {
	var set struct {
		DomainRules   []rule `json:"domainRules"`
		EncodingRules []rule `json:"encodingRules"`
		EnableAt      string `json:"enableAt"`
	}
	if ruleSet != nil && json.Unmarshal(ruleSet, &set) != nil {
		return errors.New("the registry's response has an invalid ruleSet")
	}

	// Rules that are left to a gateway count, because the record may not pass through one.
	if set.EnableAt == "NONE" {
		return nil
	}
	for _, r := range slices.Concat(set.DomainRules, set.EncodingRules) {
		if !r.Disabled && r.Mode != "READ" {
			return fmt.Errorf("its rule %.100q must be applied to each record that is written, and OnceMQ applies no rules: "+
				"produce with a serializer that does", r.Name)
		}
	}
	return nil
}
