package security

import (
	"strings"
	"testing"
)

const shopRules = `RULE:^CN=(.*?),OU=Apps.*$/$1/, RULE:^CN=(.*?),OU=(.*?),O=.*$/$1@$2/L,RULE:^.*[Uu]ID=([a-zA-Z0-9.]*).*$/$1/U , DEFAULT`

// mappings has the results of Apache Kafka, which TestMappingsAreKafkas verifies.
var mappings = []struct{ rules, subject, want string }{
	{shopRules, "CN=Pay,OU=Apps,O=Shop", "Pay"},
	{shopRules, "CN=Ann,OU=Staff,O=Shop", "ann@staff"},
	{shopRules, "O=Shop,UID=b.c", "B.C"},
	{shopRules, "O=Shop", "O=Shop"},
	{`RULE:CN=(\w+)/$1/`, "CN=a,O=Shop", "rejected"},
	{`RULE:CN=(\w{1,3})\/(.+)/$2\/$1_x/,`, "CN=a/b", "b/a_x"},
	{`RULE:^CN=((\\,|[^,])+),.*$/$1/`, `CN=Doe\, J,O=Shop`, `Doe\, J`},
	{`RULE:(?i)cn=(?<name>.+)/${name}-$0/`, "CN=é", "é-CN=é"},
	{`RULE:CN=(.+)/$12 $2 \$1/`, "CN=a", "a2 $2 $1"},
	{`RULE:CN=\[([^\[]+)]/$1/`, "CN=[a]", "a"},
	{`RULE:CN=(.*?)/$1-/`, "CN=a,CN=b", "-a,-b"},
	{`RULE:.*/app/`, "CN=é", "appapp"},
	{`RULE:^.*$/app/`, "CN=a", "app"},
	{`RULE:.*?/-/`, "O=é", "-O-=-é-"},
	{`RULE:CN=(.+)/$1/L`, "CN=ADMİN", "admi\u0307n"},
	{`RULE:CN=(.+)/$1/L`, "CN=ΝΙΚΟΣ", "νικος"},
	{`RULE:CN=(.+)/$1/U`, "CN=Weiß", "WEISS"},
	{`RULE:CN=(.+)/$1`, "CN=a", "rejected"},
	{`RULE:CN=(.+)/$1/X`, "CN=a", "rejected"},
	{`RULE:CN=(.+)/${name}/`, "CN=a", "rejected"},
	{`RULE:CN=(.+)/a$/`, "CN=a", "rejected"},
	{`RULE:CN=)(.+/b/`, "CN=a", "rejected"},
	{`default`, "CN=a", "rejected"},
}

func mapSubject(rules, subject string) (Principal, error) {
	m, err := ParseMappingRules(rules)
	if err != nil {
		return "", err
	}
	return m.Principal("", subject)
}

func TestMappingRules(t *testing.T) {
	for _, c := range mappings {
		if got, err := mapSubject(c.rules, c.subject); got != User(c.want) && (err == nil || c.want != "rejected") {
			t.Errorf("%s maps %s to %q, %v; want %s", c.rules, c.subject, got, err, c.want)
		}
	}
}

func TestUnsafeMappingsAreRejected(t *testing.T) {
	for _, c := range []struct{ rules, subject, want string }{
		{`DEFAULT,RULE:CN=(?!admin)(.+)/$1/`, "CN=a", "rule 2: error parsing regexp"},
		{`RULE:CN=([a-z&&[^b]]+)/$1/`, "CN=a", "character classes"},
		{`RULE:CN=(.*)/$1/`, "CN=ANONYMOUS", "reserved"},
		{`RULE:CN=(.*)/$1/`, "CN=*", "reserved"},
		{`RULE:CN=(.*)/$1/`, "CN=", "empty"},
	} {
		if got, err := mapSubject(c.rules, c.subject); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s maps %s to %q, %v; want an error with %q", c.rules, c.subject, got, err, c.want)
		}
	}
}
