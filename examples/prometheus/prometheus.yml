# Prometheus scrapes itself and a node exporter, and stores the samples in the database "prom".
# See docs/guides/prometheus.md.
global:
  scrape_interval: 15s

scrape_configs:
  - job_name: prometheus
    static_configs:
      - targets: [localhost:9090]
  - job_name: node
    static_configs:
      - targets: [localhost:9100]

# Prometheus cannot fail over between URLs, so it sends each sample to both hosts.
# The sample is stored once. With a service address or a load balancer, keep only the first entry.
remote_write:
  - url: http://host1:6041/prometheus/v1/remote_write/prom
    remote_timeout: 3s # a host that has lost power never answers
    basic_auth: &account
      username: prometheus
      password: change-me
    queue_config: &queue
      batch_send_deadline: 1s
  - url: http://host2:6041/prometheus/v1/remote_write/prom
    remote_timeout: 3s
    basic_auth: *account
    queue_config: *queue
