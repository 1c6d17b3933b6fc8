package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/owner"
	"github.com/tarbitrator/tarbitrator/node/host/invite"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file implements tnode invite and tnode join. Package node/host/invite describes the protocol.

const tokenLifetime = time.Hour

// ErrToken is wrapped, together with the error of the client, if the cluster does not store a new token.
var ErrToken = errors.New("create a token")

// Invite creates a token, and prints the command with which another host joins. Only that command goes to Out, for scripts.
func (t *Tool) Invite(ctx context.Context, joinFlags ...string) error {
	cluster, config, err := t.DialRunning()
	if err != nil {
		return err
	}
	defer cluster.Close()
	self, err := record.ReadIdentity(config.DataDir)
	if err != nil {
		return err
	}

	expires := time.Now().Add(tokenLifetime)
	token, setting, err := invite.NewToken(self.UUID, expires)
	if err == nil {
		err = cluster.SetSetting(ctx, conf.Invitation, setting)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrToken, err)
	}

	advice := "Run this on the new host before " + expires.Format("2006-01-02 15:04 MST") + "."
	if !t.isOnlyHost(ctx, config) {
		advice += " If it replaces a dead host, add --replace."
	}
	fmt.Fprintln(t.Log, advice)

	address := config.EndPoint()
	if config.ServerPort == conf.DefaultPort {
		address = config.FQDN
	}
	fmt.Fprintln(t.Out, "tnode join", strings.Join(append(joinFlags, address, token.Text()), " "))
	return nil
}

// Join adds this host to the cluster of the host at address, which has issued the token, and starts it.
func (t *Tool) Join(ctx context.Context, address, tokenText string) error {
	if withoutPort(address) == address {
		address = net.JoinHostPort(address, fmt.Sprint(conf.DefaultPort))
	}
	token, err := invite.ParseToken(tokenText)
	if err != nil {
		return usage(err)
	}

	d, err := openDraft(ctx, t)
	if err != nil {
		return err
	}
	if err := acceptInvitation(ctx, d, address, token); err != nil {
		return fmt.Errorf("join: %w", err)
	}
	if serving, err := d.saveAndStart(ctx); err != nil || !serving {
		return err
	}
	fmt.Fprintln(t.Out, "This host has joined. tnode status shows when it has all rows, and tnode doctor lists what is left to do.")
	return nil
}

// acceptInvitation registers this host with the cluster, and completes d. It checks the token and
// the configuration before it changes anything.
func acceptInvitation(ctx context.Context, d *draft, address string, token invite.Token) error {
	if err := d.set(d.tool.settings()...); err != nil {
		return err
	}
	if err := mounts.CheckVolume(d.config.DataDir); err != nil { // the token admits only the key that is stored there
		return err
	}
	self, err := record.ReadIdentity(d.config.DataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// Preview does not spend the token, so a configuration that does not fit can be corrected and tried again.
	offer, err := token.Preview(ctx, address, cmp.Or(self.Key, peer.NewKey()))
	if err != nil {
		return err
	}
	if err := inheritSettings(ctx, d, offer); err != nil {
		return err
	}

	joiner := invite.Joiner{EndPoint: d.config.EndPoint(), Replace: d.tool.Replace, Member: self.Cluster != 0}
	if !joiner.Member {
		if err := d.stopUnlessMember(ctx); err != nil {
			return err
		}
		err := owner.Do(d.config.DataDir, func() (err error) {
			self, err = record.PinInviter(d.config.DataDir, token.Inviter)
			return err
		})
		if err != nil {
			return err
		}
	}

	if offer, err = token.Accept(ctx, address, self.Key, joiner); err != nil {
		return err
	}
	if err := inheritSettings(ctx, d, offer); err != nil {
		return err
	}
	d.inheritedNames = offer.Names
	return inheritFiles(d, offer.Files)
}

var errOwnCertificate = errors.New("the hosts have their own certificates: install one here, and add --set tlsCert=FILE --set tlsKey=FILE")

// inheritSettings adds the settings of the cluster, and the place of this host in it, to d. Flags take precedence.
func inheritSettings(ctx context.Context, d *draft, offer invite.Offer) error {
	if offer.OwnCertificate && !d.config.UsesTLS() {
		return errOwnCertificate
	}

	hosts := slices.DeleteFunc(slices.Sorted(maps.Keys(offer.Hosts)), func(host string) bool { return host == offer.Inviter })
	if !conf.IsSet(d.text, "fqdn") {
		name, err := joinerName(ctx, hosts, offer.Inviter)
		if err != nil {
			return err
		}
		if err := d.set(conf.Setting{Key: "fqdn", Value: name}); err != nil {
			return err
		}
	}
	if port := portOf(d.config.FQDN, hosts); port != "" {
		if err := d.set(d.unset(conf.Setting{Key: "serverPort", Value: port})...); err != nil {
			return err
		}
	}

	self := d.config.EndPoint()
	settings := d.unset(conf.Setting{Key: "labels", Value: offer.Hosts[self]})
	for _, s := range offer.Settings {
		_, stored := conf.FindClusterKey(s.Key)
		switch {
		case stored && d.isMember(): // it has the value, and an edit of its file would change the cluster's
		case s.Key == "httpPort": // hosts may share a machine
			settings = append(settings, d.unset(s)...)
		default:
			settings = append(settings, s)
		}
	}

	// firstEp is never this host, so it cannot bootstrap a second cluster.
	settings = append(settings, conf.Setting{Key: "firstEp", Value: offer.Inviter}, conf.Setting{Key: "secondEp", Value: self})
	return d.set(append(settings, d.tool.settings()...)...)
}

// joinerName returns the name of this machine: the one that the cluster expects, or else one in the form
// of the inviter's. That is an address, or its host name, preferably in the inviter's domain.
func joinerName(ctx context.Context, expected []string, inviter string) (string, error) {
	if name, err := localHostName(ctx, expected); err == nil {
		return name, nil
	}
	if address, err := netip.ParseAddrPort(inviter); err == nil {
		return localAddressFor(address)
	}

	machine, err := os.Hostname()
	if err != nil {
		return "", fmt.Errorf("read host name: %w", err)
	}
	if _, domain, ok := strings.Cut(withoutPort(inviter), "."); ok && !strings.Contains(machine, ".") {
		machine += "." + domain
	}
	return localHostName(ctx, []string{machine})
}

// localAddressFor returns the address from which this machine reaches remote. It sends no packet.
func localAddressFor(remote netip.AddrPort) (string, error) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(remote))
	if err != nil {
		return "", fmt.Errorf("find the address of this machine: %w; specify it with --set fqdn=ADDRESS", err)
	}
	return withoutPort(conn.LocalAddr().String()), conn.Close()
}

// inheritFiles adds the files of an Offer to d. A host with its own certificate does not take the CA.
func inheritFiles(d *draft, files map[string][]byte) error {
	if text, ok := files["tlsCAKey"]; ok && d.config.TLSCert == "" {
		ca, err := certs.ParseCA(text)
		if err != nil {
			return err
		}
		if err := d.useCA(ca); err != nil {
			return err
		}
	}

	var settings []conf.Setting
	for key, name := range map[string]string{"enrolKey": "enrol.key", "tlsClientCA": "client-ca.crt"} {
		if text, ok := files[key]; ok {
			path := filepath.Join(filepath.Dir(d.path), name)
			d.files[path] = text
			settings = append(settings, conf.Setting{Key: key, Value: path})
		}
	}
	return d.set(settings...)
}
