# A trial cluster on one machine; see tnode help operate/packages#try-a-cluster-on-one-machine. It does not survive the loss of that machine.
services:
  w:
    image: tarbitrator:${VERSION:?set VERSION to the tag of the loaded images}
    restart: unless-stopped
    volumes:
      - enrolment:/etc/tarbitrator
      - votes:/var/lib/tarbitrator
  a:
    image: tnode:${VERSION}
    hostname: a
    restart: unless-stopped
    stop_grace_period: 30s
    ports:
      - 127.0.0.1:6041:6041
    volumes:
      - config-a:/etc/tnode
      - rows-a:/var/lib/tnode
  b:
    image: tnode:${VERSION}
    hostname: b
    restart: unless-stopped
    stop_grace_period: 30s
    ports:
      - 127.0.0.1:7041:6041
    volumes:
      - config-b:/etc/tnode
      - rows-b:/var/lib/tnode

# Compose would take a name of one letter for a Windows drive.
volumes:
  enrolment:
  votes:
  config-a:
  config-b:
  rows-a:
  rows-b:
