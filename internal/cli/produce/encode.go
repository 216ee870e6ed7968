package produce

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

// encoding says how keys and values are converted from JSON. The zero value leaves them as they are.
type encoding struct {
	registry   *schemaregistry.Decoder // nil without a subject
	key, value encodedPart
}

// encodedPart is the key or the value of an encoding.
type encodedPart struct {
	name    string // "key" or "value"
	subject schemaregistry.Subject
	encoder *schemaregistry.Encoder // set by fetch, if there is a subject
}

// addFlags adds the flags of the registry and the subjects. The returned function validates them
// after they are parsed.
func (e *encoding) addFlags(cmd *cobra.Command) (read func() error) {
	var registry cmdutil.SchemaRegistry
	registry.AddFlags(cmd.Flags(), "for --value-subject and --key-subject")
	checkKey, checkValue := e.key.addFlags(cmd, "key"), e.value.addFlags(cmd, "value")

	return func() (err error) {
		encodes := e.key.subject.Name != "" || e.value.subject.Name != ""
		switch err := cmp.Or(checkKey(), checkValue()); {
		case err != nil:
			return err
		case encodes && registry.URL == "":
			return errors.New("a subject needs --schema-registry")
		case !encodes && registry.URL != "":
			return errors.New("--schema-registry has no effect without --value-subject or --key-subject")
		}

		guard := cmdutil.NewGuard(slog.New(slog.DiscardHandler)) // the line's error names the panic
		e.registry, err = registry.Open(memlimit.Plan{}, guard, func(flag string) string { return "--" + flag })
		return err
	}
}

func (p *encodedPart) addFlags(cmd *cobra.Command, name string) (check func() error) {
	p.name = name
	flags := cmd.Flags()
	subject, version, message := name+"-subject", name+"-version", name+"-message"
	flags.StringVar(&p.subject.Name, subject, "", "encode each "+name+" from JSON with the schema of `SUBJECT`, such as TOPIC-"+name)
	flags.Int32Var(&p.subject.Version, version, 0, "use version `N` of --"+subject+" (default: the latest)")
	flags.StringVar(&p.subject.Message, message, "", "`NAME` of the Protobuf message in --"+subject+" (default: the first)")

	return func() error {
		switch {
		case flags.Changed(subject) && p.subject.Name == "": // an unset shell variable must not store plain JSON
			return fmt.Errorf("--%s: the name is empty", subject)
		case p.subject.Name == "" && (flags.Changed(version) || flags.Changed(message)):
			return fmt.Errorf("--%s and --%s have no effect without --%s", version, message, subject)
		}
		_, err := cmdutil.OptionalInt(cmd, version, p.subject.Version, 1, 0)
		return err
	}
}

// fetch gets the schemas, and reports their versions.
func (e *encoding) fetch(ctx context.Context, reporter *cmdutil.Reporter) (err error) {
	defer e.registry.Close()
	for _, p := range []*encodedPart{&e.key, &e.value} {
		if p.subject.Name == "" {
			continue
		}

		if p.encoder, err = e.registry.NewEncoder(ctx, p.subject); err != nil {
			return fmt.Errorf("--%s-subject: %w", p.name, err)
		}
		reporter.Printf("encoding each %s as %s with schema %d, which is version %d of subject %s",
			p.name, p.encoder.Format, p.encoder.SchemaID, p.encoder.Version, p.subject.Name)
	}
	return nil
}

// apply replaces the key and the value of r with their encodings.
func (e *encoding) apply(r *kgo.Record) error {
	return cmp.Or(e.key.apply(&r.Key), e.value.apply(&r.Value))
}

func (p *encodedPart) apply(data *[]byte) (err error) {
	if p.encoder == nil {
		return nil
	}
	if *data, err = p.encoder.Encode(*data); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	return nil
}
