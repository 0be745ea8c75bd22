groups:
  - name: shop
    rules:
      # The label "service" makes the alert link to the timeline of that service.
      - alert: RequestsFail
        expr: sum by (service) (rate(diwan_service_errors_total[1m])) > 0.2
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize }} requests per second fail in {{ $labels.service }}"
