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
	"github.com/oncemq/oncemq/internal/base/panics"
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
	// schemaID is the one that the user has given for a file, or nil.
	schemaID *int32
	// encoder is set with the flags if there is a file, and by fetch if there is a subject.
	encoder *schemaregistry.Encoder
}

// addFlags adds the flags of the registry and the schemas. The returned function validates them and
// loads the files after they are parsed.
func (e *encoding) addFlags(cmd *cobra.Command) (read func() error) {
	var registry cmdutil.SchemaRegistry
	registry.AddFlags(cmd.Flags(), "for --value-subject and --key-subject")
	readKey, readValue := e.key.addFlags(cmd, "key"), e.value.addFlags(cmd, "value")

	return func() (err error) {
		guard := cmdutil.NewGuard(slog.New(slog.DiscardHandler)) // the line's error names the panic
		hasSubject := e.key.subject.Name != "" || e.value.subject.Name != ""
		switch err := cmp.Or(readKey(guard), readValue(guard)); {
		case err != nil:
			return err
		case hasSubject && registry.URL == "":
			return errors.New("a subject needs --schema-registry")
		case !hasSubject && registry.URL != "":
			return errors.New("--schema-registry has no effect without --value-subject or --key-subject")
		}

		e.registry, err = registry.Open(memlimit.Plan{}, guard, func(flag string) string { return "--" + flag })
		return err
	}
}

func (p *encodedPart) addFlags(cmd *cobra.Command, name string) (read func(*panics.Guard) error) {
	p.name = name
	flags := cmd.Flags()
	subject, version, message := name+"-subject", name+"-version", name+"-message"
	file, id := name+"-schema-file", name+"-schema-id"
	flags.StringVar(&p.subject.Name, subject, "", "encode each "+name+" from JSON with the schema of `SUBJECT`, such as TOPIC-"+name)
	flags.Int32Var(&p.subject.Version, version, 0, "use version `N` of --"+subject+" (default: the latest)")
	flags.StringVar(&p.subject.Message, message, "", "`NAME` of the Protobuf message in --"+subject+" (default: the first), or of the message or Avro type in --"+file)
	path := flags.String(file, "", "encode each "+name+" from JSON with this .avsc or .proto `FILE`")
	schemaID := flags.Int32(id, 0, "write Confluent's wire format with `ID` as that of --"+file+" (default: no prefix)")

	return func(guard *panics.Guard) error {
		switch err := cmdutil.ExclusiveFlags(cmd, subject, file); {
		case err != nil:
			return err
		case flags.Changed(subject) && p.subject.Name == "": // an unset shell variable must not store plain JSON
			return fmt.Errorf("--%s: the name is empty", subject)
		case flags.Changed(version) && !flags.Changed(subject):
			return fmt.Errorf("--%s has no effect without --%s", version, subject)
		case flags.Changed(id) && !flags.Changed(file):
			return fmt.Errorf("--%s has no effect without --%s", id, file)
		case flags.Changed(message) && !flags.Changed(subject) && !flags.Changed(file):
			return fmt.Errorf("--%s has no effect without --%s or --%s", message, subject, file)
		}

		_, versionErr := cmdutil.OptionalInt(cmd, version, p.subject.Version, 1, 0)
		_, idErr := cmdutil.OptionalInt(cmd, id, *schemaID, 0, 0)
		if err := cmp.Or(versionErr, idErr); err != nil || !flags.Changed(file) {
			return err
		}

		if flags.Changed(id) {
			p.schemaID = schemaID
		}
		return p.loadFile(cmdutil.EnvOf(cmd), file, *path, guard)
	}
}

func (p *encodedPart) loadFile(env cmdutil.Env, flag, path string, guard *panics.Guard) error {
	file, err := cmdutil.LoadSchemaFile(env, flag, schemaregistry.FileConfig{Path: path, Message: p.subject.Message})
	if err != nil {
		return err
	}
	if p.encoder, err = file.NewEncoder(p.schemaID, guard); err != nil {
		return fmt.Errorf("--%s: %w", flag, cmdutil.WithSchemaAdvice(err))
	}
	return nil
}

// fetch gets the schemas of the subjects, and reports what each encoding writes.
func (e *encoding) fetch(ctx context.Context, reporter *cmdutil.Reporter) (err error) {
	defer e.registry.Close()
	for _, p := range []*encodedPart{&e.key, &e.value} {
		switch {
		case p.subject.Name != "":
			if p.encoder, err = e.registry.NewEncoder(ctx, p.subject); err != nil {
				return fmt.Errorf("--%s-subject: %w", p.name, err)
			}
			reporter.Printf("encoding each %s as %s with schema %d, which is version %d of subject %s",
				p.name, p.encoder.Format, p.encoder.SchemaID, p.encoder.Version, p.subject.Name)
		case p.schemaID != nil:
			reporter.Printf("encoding each %s as %s with the schema ID %d, which is not checked", p.name, p.encoder.Format, *p.schemaID)
		case p.encoder != nil:
			reporter.Printf("encoding each %s as %s without a schema ID; consumers that use a schema registry need --%s-schema-id",
				p.name, p.encoder.Format, p.name)
		}
	}
	return nil
}

// isEncoded reports whether the part has a schema.
func (p *encodedPart) isEncoded() bool { return p.subject.Name != "" || p.encoder != nil }

// apply replaces the key and the value of r with their encodings.
func (e *encoding) apply(r *kgo.Record) error {
	if err := e.key.apply(&r.Key); err != nil {
		return err
	}
	return e.value.apply(&r.Value)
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
