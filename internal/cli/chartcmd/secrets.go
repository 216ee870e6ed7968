package chartcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/security/clustersecret"
)

// apiTimeout limits the retries of one step. It ends the Job well within Helm's five minutes.
const apiTimeout = time.Minute

// secretsOptions holds the flags of `oncemq chart create-secrets`.
type secretsOptions struct {
	api         api
	statefulSet string
	claims      []string
	// The names of the Secrets. Each is empty if the release does without it, or has its own.
	admin, cluster, metrics string
}

func secretsCommand() *cobra.Command {
	var o secretsOptions
	cmd := &cobra.Command{
		Use:   "create-secrets",
		Short: "Create the Secrets that a release lacks",
		Long: `Create the Secrets that a release lacks, with random values. An existing Secret is never changed.
If a cluster exists and would get a new password or cluster secret, fail and create nothing.`,
		Args: cmdutil.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.api.validate(); err != nil {
				return err
			}
			if o.statefulSet == "" || len(o.claims) == 0 {
				return errors.New("--statefulset and --claims are required")
			}
			return cmdutil.Failed(o.run(cmd.Context(), cmd.OutOrStdout()))
		},
	}

	flags := cmd.Flags()
	o.api.addFlags(flags)
	flags.StringVar(&o.statefulSet, "statefulset", "", "`NAME` of the release's StatefulSet")
	flags.StringSliceVar(&o.claims, "claims", nil, "volume claims of the founders, `NAME[,...]`")
	flags.StringVar(&o.admin, "admin", "", "`NAME` of the Secret with the admin's password")
	flags.StringVar(&o.cluster, "cluster", "", "`NAME` of the Secret with the cluster secret")
	flags.StringVar(&o.metrics, "metrics", "", "`NAME` of the Secret with the token for /metrics")
	return cmd
}

func (o *secretsOptions) run(ctx context.Context, out io.Writer) error {
	var found release
	err := retry(ctx, apiTimeout, func() (err error) {
		found, err = o.inspect(ctx)
		return err
	})
	if err != nil {
		return err
	}

	// The token locks nobody out, so a cluster can get it at any time.
	for _, name := range []string{o.admin, o.cluster} {
		if name == "" {
			continue
		}
		if err := found.checkCredential(name); err != nil {
			return err
		}
	}

	clusterSecret, err := clustersecret.Generate(rand.Reader)
	if err != nil {
		return err
	}
	for _, s := range []struct{ name, key, value string }{
		{o.admin, "password", rand.Text()},
		{o.cluster, "secret", clusterSecret.Reveal()},
		{o.metrics, "token", rand.Text()},
	} {
		if s.name == "" || found.secrets[s.name] {
			continue
		}
		if err := retry(ctx, apiTimeout, func() error { return o.create(ctx, s.name, s.key, s.value) }); err != nil {
			return err
		}
		if _, err := fmt.Fprintln(out, "created the Secret", s.name); err != nil {
			return err
		}
	}
	return nil
}

// create creates a Secret, unless another run of the Job was faster. The Secret has no owner and
// no label of the release, so neither Helm nor Argo CD deletes it while the volumes stay.
func (o *secretsOptions) create(ctx context.Context, name, key, value string) error {
	_, err := o.api.send(ctx, http.MethodPost, o.api.corePath("secrets"), map[string]any{
		"apiVersion": "v1",
		"kind":       "Secret",
		"metadata":   map[string]string{"name": name},
		"stringData": map[string]string{key: value},
	})
	if errors.Is(err, errExists) {
		return nil
	}
	return err
}

// inspect reads what Kubernetes has of the release.
func (o *secretsOptions) inspect(ctx context.Context) (r release, err error) {
	r.secrets = map[string]bool{}
	for _, name := range []string{o.admin, o.cluster, o.metrics} {
		if name == "" {
			continue
		}
		if r.secrets[name], err = o.api.get(ctx, o.api.corePath("secrets/"+name), new(object)); err != nil {
			return r, err
		}
	}

	// The claims are read first, so that none is seen without the StatefulSet that has just made it.
	for _, name := range o.claims {
		var claim object
		found, err := o.api.get(ctx, o.api.corePath("persistentvolumeclaims/"+name), &claim)
		if err != nil {
			return r, err
		}
		if found {
			r.claims = append(r.claims, claim)
		}
	}

	var set statefulSet
	found, err := o.api.get(ctx, "/apis/apps/v1/namespaces/"+o.api.namespace+"/statefulsets/"+o.statefulSet, &set)
	if found {
		r.statefulSet = &set
	}
	return r, err
}

// object has the fields that the Job reads of any Kubernetes object.
type object struct {
	Metadata struct {
		Name              string
		Generation        int64
		CreationTimestamp time.Time
	}
}

type statefulSet struct {
	object
	Spec struct {
		Template struct {
			Spec struct{ Volumes []volume }
		}
	}
	Status struct{ ReadyReplicas int }
}

type volume struct {
	Secret struct{ SecretName string }
}

// release is what Kubernetes has of a release. It alone tells a first installation from a later
// one, because Argo CD calls every sync an installation.
type release struct {
	secrets     map[string]bool // whether each exists, by name
	claims      []object
	statefulSet *statefulSet // nil if there is none
}

// checkCredential returns an error unless the pods may use the Secret with the admin's password or
// the cluster secret, which is created if it does not exist.
func (r release) checkCredential(name string) error {
	set := r.statefulSet
	mounts := func(v volume) bool { return v.Secret.SecretName == name }

	// That the Secret exists is not enough, since an earlier installation may have left it.
	if set != nil && !slices.ContainsFunc(set.Spec.Template.Spec.Volumes, mounts) {
		return fmt.Errorf("the cluster runs without the Secret %s, and adding it would lock out clients or nodes: "+
			"set allowAnonymous: true, and then follow docs/reference/kubernetes.md#add-security-later", name)
	}
	if r.secrets[name] {
		return nil
	}

	// Volumes that are older than their StatefulSet come from an earlier installation.
	for _, claim := range r.claims {
		if set == nil || claim.Metadata.CreationTimestamp.Before(set.Metadata.CreationTimestamp) {
			return fmt.Errorf("the volume claim %s is from an earlier installation, but the Secret %s is missing: "+
				"create it again, set allowAnonymous: true if that cluster was open, or delete the claims to start over", claim.Metadata.Name, name)
		}
	}

	// `kubectl apply` ignores hooks, so it creates the StatefulSet together with this Job. The pods
	// then wait for their Secrets.
	if set != nil && (set.Metadata.Generation > 1 || set.Status.ReadyReplicas > 0) {
		return fmt.Errorf("the cluster uses the Secret %s, which is missing: "+
			"create it again with its previous value, or set allowAnonymous: true if the cluster was open", name)
	}
	return nil
}
