# Installs the site of the README on Debian. A further run adds only what is missing.
# See tnode help operate/packages#install-with-ansible.
#
# Limits:
# - It resets the password of root, and changes no other password. If a collector's file is lost,
#   name another account in the inventory, because a running collector may have the old password.
# - It neither upgrades the packages nor replaces a host.
# - It leaves a repair alone: a host that you have stopped or disabled stays off, and so do backups
#   after tnode backup schedule --off.

- name: Install the packages
  hosts: data:arbitrator
  become: true
  gather_facts: false
  vars:
    program: "{{ 'tnode' if 'data' in group_names else 'tarbitrator' }}"
  tasks:
    - name: Look for the package
      command: dpkg --status {{ program }}
      register: package
      changed_when: false
      failed_when: false

    # This never upgrades, because that would restart both hosts at once.
    - when: "'ok installed' not in package.stdout"
      block:
        - name: Copy the package
          copy:
            src: "{{ query('fileglob', playbook_dir ~ '/' ~ program ~ '_*.deb') | first }}"
            dest: /var/cache/apt/archives/{{ program }}.deb
        - name: Install the package
          command: dpkg -i /var/cache/apt/archives/{{ program }}.deb

# Only tnode init and tnode join enable the service. A host that you have stopped or disabled stays so.
- name: Create the cluster
  hosts: data
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Look for the service
      command: systemctl is-enabled tnoded
      register: service
      changed_when: false
      failed_when: false

    - name: Look for data
      stat:
        path: /var/lib/tnode/host
      register: record

    - no_log: true # hides the passwords and the token, but also any error
      when: service.stdout == 'disabled' and not record.stat.exists
      block:
        - name: Start the first host
          command: tnode init --tls --arbitrator {{ groups.arbitrator[0] }} {{ groups.data | join(' ') }}
          when: inventory_hostname == groups.data[0]
        - name: Invite the second host
          command: tnode invite
          delegate_to: "{{ groups.data[0] }}"
          register: invitation
          when: inventory_hostname != groups.data[0]
        - name: Join the cluster
          command: "{{ invitation.stdout }}"
          when: inventory_hostname != groups.data[0]
      rescue: &show_error # tnode prints no secret to standard error
        - name: Show the error
          fail:
            msg: "{{ ansible_failed_result.stderr | default(ansible_failed_result.msg) }}"

- name: Send alerts by mail
  hosts: data[0]:arbitrator
  become: true
  gather_facts: false
  vars:
    program: "{{ 'tnode' if 'data' in group_names else 'tarbitrator' }}"
    url: smtp://{{ mail_user | urlencode }}@{{ mail_server }}?to={{ mail_to | urlencode }}
  tasks:
    - name: List the targets
      command: "{{ program }} alerts list"
      register: targets
      changed_when: false

    - no_log: true
      when: (' ' ~ mail_to ~ ' via ' ~ mail_server) not in targets.stdout
      block:
        - name: Add the target, which sends a test
          shell:
            cmd: "{{ program }} alerts add --mail-password-file /dev/stdin {{ url | quote }} >&2"
            stdin: "{{ mail_password }}"
      rescue: *show_error

- name: Connect the collectors
  hosts: collectors
  become: true
  gather_facts: false
  vars:
    file: /etc/telegraf/telegraf.d/tnode.conf
  tasks:
    - name: Look for the file
      stat:
        path: "{{ file }}"
      register: old

    - no_log: true
      block:
        # This never sets a new password: a running Telegraf, here or elsewhere, may have the old one without this file.
        - name: Add the collector
          command: tnode collector add {{ account }} --database plant --for telegraf
          delegate_to: "{{ groups.data[0] }}"
          register: added
          changed_when: added.rc == 0
          failed_when: added.rc != 0 and ('collector ' ~ account | lower ~ ' exists') not in added.stderr
        - name: Install the file
          copy:
            content: "{{ added.stdout }}\n"
            dest: "{{ file }}"
            group: telegraf
            mode: "0640"
          when: added is changed
        - name: Restart Telegraf
          command: systemctl restart telegraf
          when: added is changed
      rescue: *show_error

    - name: Report a lost file
      fail:
        msg: >-
          The account {{ account }} exists, but {{ file }} is missing or empty. Give this machine another account in the inventory,
          and run the playbook again. Then, if SHOW SENDERS has no recent write of {{ account }}, run DROP USER {{ account }}.
      when: added is not changed and old.stat.size | default(0) == 0

- name: Set up accounts, backups and an alarm
  hosts: data[0]
  become: true
  gather_facts: false
  tasks:
    - no_log: true
      block:
        - name: Try the password of root
          command:
            cmd: tnode sql -h {{ inventory_hostname }} --ca /etc/tnode/ca.crt --password-file /dev/stdin -s 'SHOW USERS'
            stdin: "{{ root_password }}"
          register: login
          changed_when: false
          failed_when: false
        - name: Set the password of root
          command:
            cmd: tnode password
            stdin: "{{ root_password }}"
          when: login.rc != 0

        - name: Create the account for Grafana
          command:
            cmd: tnode sql --format csv --raw-text
            stdin: |
              SHOW GRANTS;
              CREATE USER IF NOT EXISTS grafana PASS {{ grafana_password | string | to_json(ensure_ascii=False) }};
              GRANT READ ON plant.* TO grafana;
          register: grants
          changed_when: "'\ngrafana,read,plant,' not in grants.stdout"

        - name: Read the schedule
          command: tnode backup schedule
          register: schedule
          changed_when: false
        - name: Read the settings
          command: tnode settings
          register: settings
          changed_when: false
        # The first schedule sets backupMaxAge. A schedule that is gone since was turned off, to protect the backups during a repair.
        - name: Schedule backups
          command: tnode backup schedule {{ backup_dir | quote }}
          register: backup
          when:
            - (' to ' ~ backup_dir | regex_replace('/$', '') ~ ' every ') not in schedule.stdout
            - not (schedule.stdout.startswith('No backups') and settings.stdout is search('backupMaxAge +cluster'))
      rescue: *show_error
      always:
        # The key is printed only once, even if the first backup then fails.
        - name: Save the recovery key beside the inventory
          copy:
            content: "{{ backup.stdout_lines[2] }}\n"
            dest: "{{ inventory_dir }}/{{ inventory_hostname }}.recovery-key"
            mode: "0600"
            backup: true
          delegate_to: localhost
          become: false
          when: (backup.stdout | default('')).startswith('The recovery key')

    - name: Create an alarm, once the first rows have arrived
      command:
        cmd: tnode sql
        stdin: |
          SHOW ALARM RULES;
          CREATE ALARM IF NOT EXISTS low_memory ON plant.mem WHEN used_percent > 90 FOR 5m;
      register: rules
      changed_when: "'low_memory' not in rules.stdout"
      until: rules.rc == 0
      retries: 20
      delay: 3
