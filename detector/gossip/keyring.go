package gossip

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"healer/internal/codes"
)

// keyPoll is the time between two checks of the key file.
const keyPoll = time.Second

// keyring is the keys in use. The guard accepts only the current ones. Keys are never
// removed from memberlist's own ring, because that would change a list that memberlist
// reads without a lock; the guard passes on only what a current key decrypts.
type keyring struct {
	path string
	list *memberlist.Keyring
	// ciphers are those of the current keys.
	ciphers atomic.Pointer[[]cipher.AEAD]

	mu      sync.Mutex
	file    fileState
	problem string
}

// fileState shows whether the file has changed, so that it is read only then.
type fileState struct {
	modified time.Time
	size     int64
	mode     os.FileMode
	failed   string
}

func stateOf(path string) fileState {
	info, err := os.Stat(path)
	if err != nil {
		return fileState{failed: err.Error()}
	}
	return fileState{modified: info.ModTime(), size: info.Size(), mode: info.Mode()}
}

// openKeyring reads the file for the first time: without a key nothing starts.
func openKeyring(path string) (*keyring, error) {
	k := &keyring{path: path, file: stateOf(path)}
	keys, err := ReadKeys(path)
	if err == nil {
		k.list, err = memberlist.NewKeyring(nil, keys[0])
	}
	if err == nil {
		err = k.setKeys(keys)
	}
	if err != nil {
		return nil, codes.New("gossip_keys").Errorf("gossip keys: %w", err)
	}
	return k, nil
}

// setKeys begins to send with the first of the keys and to accept them all, and no
// others.
func (k *keyring) setKeys(keys [][]byte) error {
	var ciphers []cipher.AEAD
	for _, key := range keys {
		block, err := aes.NewCipher(key)
		if err != nil {
			return err
		}
		gcm, err := cipher.NewGCM(block)
		if err != nil {
			return err
		}
		ciphers = append(ciphers, gcm)
		if err := k.list.AddKey(slices.Clone(key)); err != nil {
			return err
		}
	}
	k.ciphers.Store(&ciphers)
	return k.list.UseKey(keys[0])
}

// refresh reads the file again if it has changed, and reports whether it has. If it
// cannot be used, the keys stay in use: without them the agent would be cut off.
func (k *keyring) refresh() (changed bool, err error) {
	now := stateOf(k.path)
	k.mu.Lock()
	defer k.mu.Unlock()
	if now == k.file {
		return false, nil
	}
	k.file = now
	keys, err := ReadKeys(k.path)
	if err == nil {
		err = k.setKeys(keys)
	}
	k.problem = ""
	if err != nil {
		k.problem = err.Error()
	}
	return true, err
}

// watchKeys follows the file until ctx ends.
func (g *Gossip) watchKeys(ctx context.Context, k *keyring) {
	tick := time.NewTicker(keyPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		switch changed, err := k.refresh(); {
		case err != nil:
			g.log.Error("cannot reload the gossip keys; the previous keys stay in use", "error", err)
		case changed:
			g.log.Info("gossip keys were reloaded", "keys", k.count())
		}
	}
}

func (k *keyring) count() int { return len(*k.ciphers.Load()) }

// fileProblem says what is wrong with the file since its last change; empty when
// nothing is.
func (k *keyring) fileProblem() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.problem
}
