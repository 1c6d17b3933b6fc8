// Package owner drops root privileges to those of the owner of a data directory, so that the files
// that the process creates are usable by the service, which runs as that user.
//
// A file that only root can create is given to that user instead. The package has no effect on a
// process that does not run as root.
package owner

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
)

// Become permanently switches a root process to the user and groups of dir's owner, and returns a
// description of that user. It does nothing and returns "" if the process does not run as root, or
// if dir is owned by root or does not exist. It must be called before any file in dir is opened.
func Become(dir string) (name string, err error) {
	stat, err := otherOwner(dir)
	if stat == nil {
		return "", err
	}
	name, group, groups := lookupOwner(stat)
	err = syscall.Setgroups(groups)
	if err == nil {
		err = syscall.Setgid(group)
	}
	if err == nil {
		err = syscall.Setuid(int(stat.Uid))
	}
	if err != nil {
		return "", fmt.Errorf("data directory %s belongs to %s, and root cannot switch to that user (%w): run this command as %s",
			dir, name, err, name)
	}
	return name, nil
}

// Do is like Become, but switches only the effective user and groups, and only while run runs. It affects all goroutines.
func Do(dir string, run func() error) error {
	stat, err := otherOwner(dir)
	if err != nil {
		return err
	}
	if stat == nil {
		return run()
	}

	rootGroup := os.Getegid()
	rootGroups, err := os.Getgroups()
	if err != nil {
		return fmt.Errorf("list the groups of root: %w", err)
	}

	// Only root may change groups, so the user changes last, and is restored first.
	_, group, groups := lookupOwner(stat)
	err = errors.Join(syscall.Setgroups(groups), syscall.Setegid(group), syscall.Seteuid(int(stat.Uid)))
	if err != nil {
		err = fmt.Errorf("switch to the owner of %s: %w", dir, err)
	} else {
		err = run()
	}
	return errors.Join(err, syscall.Seteuid(0), syscall.Setegid(rootGroup), syscall.Setgroups(rootGroups))
}

// GiveKey passes a key file from root to the owner of dataDir, so that the service can read it. It does nothing unless
// root owns the file, and another user owns dataDir. The file also remains root's if it is on a read-only mount, or if
// it is in /etc/PROGRAM and the unit of that program is installed, because systemd then passes it on as a credential.
func GiveKey(dataDir, path string) error {
	parent, program := filepath.Split(filepath.Dir(path))
	if _, err := os.Stat("/usr/lib/systemd/system/" + program + "d.service"); err == nil && parent == "/etc/" {
		return nil
	}

	stat, err := otherOwner(dataDir)
	if stat == nil {
		return err
	}
	if other, err := otherOwner(path); other != nil || err != nil {
		return err
	}
	if err := os.Lchown(path, int(stat.Uid), int(stat.Gid)); !errors.Is(err, syscall.EROFS) {
		return err
	}
	return nil
}

// otherOwner returns the status of dir if this process runs as root and another user owns dir, or else nil.
func otherOwner(dir string) (owned *syscall.Stat_t, err error) {
	info, err := os.Stat(dir)
	switch {
	case os.Geteuid() != 0, errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, fmt.Errorf("check the owner of the data directory: %w", err)
	default:
		if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Uid != 0 {
			owned = stat
		}
	}
	return owned, nil
}

// lookupOwner looks up the owner's name, primary group and supplementary groups. An owner without an
// account gets the group of the directory.
func lookupOwner(stat *syscall.Stat_t) (name string, group int, groups []int) {
	name, group = strconv.Itoa(int(stat.Uid)), int(stat.Gid)
	u, err := user.LookupId(name)
	if err != nil {
		return "user " + name, group, []int{group}
	}
	if n, err := strconv.Atoi(u.Gid); err == nil {
		group = n
	}
	ids, _ := u.GroupIds() // on error, only the primary group is used
	for _, id := range ids {
		if n, err := strconv.Atoi(id); err == nil {
			groups = append(groups, n)
		}
	}
	return "user " + u.Username, group, groups
}
