# One site for site.yml. The names are those by which the machines reach each other.
all:
  vars:
    mail_server: mail.example.com
    mail_user: plant
    mail_to: ops@example.com
    backup_dir: /mnt/nas # mounted on both data hosts
  children:
    data:
      hosts:
        a.example.com:
        b.example.com:
    arbitrator:
      hosts:
        w.example.com:
    collectors: # machines on which Telegraf is installed; each needs an account of its own
      hosts:
        w.example.com: { account: line2 }
