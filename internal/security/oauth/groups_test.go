package oauth_test

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

func TestFormsOfTheGroupsClaim(t *testing.T) {
	issuer := testissuer.New(t)
	cfg := issuer.FileConfig()
	withoutGroups := open(t, cfg)
	cfg.GroupsClaim = "teams"
	withGroups := open(t, cfg)

	type claims = map[string]any
	for name, c := range map[string]struct {
		claims claims
		want   []string
		err    error
	}{
		"list":                  {claims{"teams": []string{"a", "b"}}, []string{"a", "b"}, nil},
		"string":                {claims{"teams": "a b"}, []string{"a b"}, nil},
		"empty list":            {claims{"teams": []string{}}, nil, nil},
		"null":                  {claims{"teams": nil}, nil, nil},
		"other claim":           {claims{"groups": "a"}, nil, nil},
		"number in the list":    {claims{"teams": []any{"a", 1}}, nil, oauth.ErrGroups},
		"object":                {claims{"teams": claims{"a": true}}, nil, oauth.ErrGroups},
		"distributed":           {claims{"_claim_names": claims{"teams": "src1"}}, nil, oauth.ErrGroupsLeftOut},
		"other one distributed": {claims{"teams": "a", "_claim_names": claims{"roles": "src1"}}, []string{"a"}, nil},
	} {
		maps.Copy(c.claims, testissuer.Claims("ann", time.Now().Add(time.Hour)))
		token := issuer.Sign(c.claims)

		if id, err := withGroups.Validate(t.Context(), token); !errors.Is(err, c.err) || !slices.Equal(id.Groups, c.want) {
			t.Errorf("%s: groups = %q, %v; want %q, %v", name, id.Groups, err, c.want, c.err)
		}
		if id, err := withoutGroups.Validate(t.Context(), token); err != nil || id.Groups != nil {
			t.Errorf("%s, without a groups claim: groups = %q, %v; want none", name, id.Groups, err)
		}
	}
}
