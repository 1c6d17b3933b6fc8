package invite

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/names"
)

// Method is the call that Server.Serve handles. Its caller need not be a member.
const Method = "cluster.invite"

// admitTimeout limits the wait for the mnode leader. The caller waits twice as long.
const admitTimeout = 8 * time.Second

type request struct {
	Secret []byte
	Joiner *Joiner `json:",omitempty"` // nil for a preview
}

// A Joiner describes the host that accepts an invitation.
type Joiner struct {
	EndPoint string
	Replace  bool // it takes the place of the dead dnode at EndPoint
	Member   bool // its directory has joined a cluster before
}

// An Offer is what a new host inherits. Backups store it too (package node/data/rebuild).
type Offer struct {
	Inviter        string            // its endpoint
	Hosts          map[string]string // the labels of each present or planned host, by endpoint
	Settings       []conf.Setting
	OwnCertificate bool              // the site supplies the certificate of each host
	Files          map[string][]byte // by the configuration key that names them; empty in a preview
	Names          certs.Names       `json:",omitempty"` // all that the CA in Files must cover; see package node/host/names
}

// Preview returns the Offer of the host at addr without its keys. key identifies the caller's directory.
func (t Token) Preview(ctx context.Context, addr string, key peer.Key) (Offer, error) {
	return t.call(ctx, addr, key, nil)
}

// Accept uses up the token, so that the cluster admits the directory with this key. It is idempotent.
func (t Token) Accept(ctx context.Context, addr string, key peer.Key, g Joiner) (Offer, error) {
	return t.call(ctx, addr, key, &g)
}

func (t Token) call(ctx context.Context, addr string, key peer.Key, g *Joiner) (o Offer, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*admitTimeout)
	defer cancel()
	body, err := json.Marshal(request{t.secret, g})
	if err != nil {
		return o, err
	}
	transport := peer.NewNet(peer.Config{Key: key}, peer.Identity{}, slog.New(slog.DiscardHandler))
	body, err = transport.CallPinned(ctx, addr, t.Inviter, peer.Secret{}, Method, body)
	if refusal, ok := errors.AsType[*peer.CallError](err); ok {
		return o, fmt.Errorf("%s refused: %s", addr, refusal.Text)
	}
	if err != nil {
		return o, fmt.Errorf("cannot reach the host that issued this token: check the token, the name, and that tnode runs there (%w)", err)
	}
	err = json.Unmarshal(body, &o)
	return o, err
}

// Cluster is the inviting host's access to the metadata.
type Cluster interface {
	View() *meta.View
	Exec(context.Context, command.Command) error
}

// A Server is the inviting side. It is safe for concurrent use.
type Server struct {
	Cluster Cluster
	Config  func() conf.Config // the configuration in force
	Secrets keyfile.Secrets
	Log     *slog.Logger
}

// Serve handles Method.
func (s Server) Serve(ctx context.Context, from peer.Remote, body []byte) ([]byte, error) {
	var q request
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, fmt.Errorf("read %s: %w", Method, err)
	}

	view, config := s.Cluster.View(), s.Config()
	stored := view.Setting(conf.Invitation)
	used, err := redeem(stored, q.Secret, from.UUID, time.Now())
	if err != nil {
		return nil, err
	}

	offer := preview(view, config)
	if q.Joiner == nil {
		return json.Marshal(offer)
	}

	// The checks and the keys come before the token is marked as used, so that a refused request does not spend
	// the token.
	admit, err := admission(view, from.UUID, *q.Joiner, used == stored)
	if err != nil {
		return nil, err
	}
	if err := s.addKeys(&offer, view, config, *q.Joiner); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	// The compare-and-swap comes first, so that only one of two concurrent callers is admitted.
	err = s.Cluster.Exec(ctx, command.SetSetting{Name: conf.Invitation, Value: used, Previous: &stored})
	if err == nil && admit != nil {
		err = s.Cluster.Exec(ctx, admit)
	}
	if err != nil {
		return nil, fmt.Errorf("admit %s: %w", q.Joiner.EndPoint, err)
	}

	s.Log.Info("join token used",
		"end_point", q.Joiner.EndPoint, "directory", from.UUID, "source", from.Source, "replace", q.Joiner.Replace)
	return json.Marshal(offer)
}

func preview(view *meta.View, config conf.Config) Offer {
	o := Offer{Inviter: config.EndPoint(), Hosts: map[string]string{}, Settings: config.Inherited(), OwnCertificate: config.TLSCert != ""}
	if config.SecondEp != "" {
		o.Hosts[config.SecondEp] = ""
	}
	for _, d := range view.CurrentDnodes() {
		o.Hosts[d.EndPoint] = d.Configured.String()
	}
	return o
}

// addKeys completes a preview. It fails if the CA cannot certify the joiner.
func (s Server) addKeys(o *Offer, view *meta.View, config conf.Config, g Joiner) error {
	if ca := s.Secrets.CA; ca != nil {
		name, _, err := net.SplitHostPort(g.EndPoint)
		if err != nil {
			return err
		}
		if err := names.CheckAddable(view, ca, certs.Names{name}); err != nil {
			return err
		}
		if _, err := ca.With(certs.Names{name}); err != nil {
			return err
		}
	}
	return s.addFiles(o, view, config)
}

// Offer returns the complete Offer, with its secrets.
func (s Server) Offer() (Offer, error) {
	view, config := s.Cluster.View(), s.Config()
	o := preview(view, config)
	err := s.addFiles(&o, view, config)
	return o, err
}

// Fingerprint returns a hash of the parts of this host's Offer by which other machines reach and trust it: the enrolment
// key, the CA, the certificate names and the service address. It returns "" if the Offer has none of them.
// It does not reveal the keys, and does no I/O.
func (s Server) Fingerprint(view *meta.View) string {
	o, config := Offer{}, s.Config()
	s.addSecrets(&o, view, config)
	if len(o.Files) == 0 && config.ServiceAddress == "" {
		return ""
	}

	// The names include the service address as soon as any host has it, but the Offer only after this host's restart.
	parts := fmt.Appendf(nil, "fingerprint %x %x %s %s", o.Files["enrolKey"], o.Files["tlsCAKey"], o.Names, config.ServiceAddress)
	sum := sha256.Sum256(parts)
	return hex.EncodeToString(sum[:])
}

// addSecrets sets the Files and Names of o that the host holds in memory.
func (s Server) addSecrets(o *Offer, view *meta.View, config conf.Config) {
	o.Files = map[string][]byte{}
	if key := view.EnrolKey(s.Secrets.Enrol); key != (peer.Secret{}) {
		o.Files["enrolKey"] = hex.AppendEncode(nil, key[:])
	}
	if ca := s.Secrets.CA; ca != nil {
		o.Files["tlsCAKey"] = ca.PEM()
		o.Names = names.Served(view, config)
	}
}

func (s Server) addFiles(o *Offer, view *meta.View, config conf.Config) (err error) {
	s.addSecrets(o, view, config)
	if config.TLSClientCA != "" {
		o.Files["tlsClientCA"], err = os.ReadFile(config.TLSClientCA)
	}
	return err
}

// admission returns the command that lets directory join as g, or nil if none is needed.
// isRepeat means that directory has used this token before.
func admission(view *meta.View, directory id.UUID, g Joiner, isRepeat bool) (command.Command, error) {
	d, exists := view.DnodeAt(g.EndPoint)
	occupied := exists && !d.UUID.IsZero()
	replacesItself := g.Replace && g.Member && d.UUID == directory
	switch {
	case replacesItself && !isRepeat:
		return nil, fmt.Errorf("this machine still has the data directory of dnode %d, so --replace would replace nothing: "+
			"if you do not need its rows, stop tnode, move the contents of dataDir aside, and repeat the command", d.ID)
	case command.AdmitDnode{EndPoint: g.EndPoint, UUID: directory}.Check(view) == nil:
		return nil, nil //nolint:nilnil // a repeated request
	case g.Member:
		return nil, errors.New("this machine's data directory belongs to another cluster, " +
			"or to a host that was dropped, replaced or renamed: " +
			"if you do not need its rows, stop tnode, move the contents of dataDir aside, and repeat the command")
	case occupied && g.Replace:
		return command.RestoreDnode{Dnode: d.ID, Proof: meta.Proof(directory)}, nil
	case occupied:
		return nil, fmt.Errorf("%s is already dnode %d: check that the disk of dataDir is mounted; "+
			"only if that host's data is permanently lost, add --replace", g.EndPoint, d.ID)
	case g.Replace && !exists:
		return nil, fmt.Errorf("the cluster has no host %s to replace: give this machine the name of the dead host, which clients know",
			g.EndPoint)
	}
	return command.CreateDnode{EndPoint: g.EndPoint, Proof: meta.Proof(directory)}, nil
}
