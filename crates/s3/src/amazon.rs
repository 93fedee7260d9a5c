//! The addresses of Amazon's services, whose domain depends on the region.

const DEFAULT_DOMAIN: &str = "amazonaws.com";
/// The prefixes of the regions that have another domain, and those domains.
const OTHER_DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// The URL of a service, such as `s3` or `sts`, in a region.
pub(crate) fn service_url(service: &str, region: &str) -> String {
    format!("https://{service}.{region}.{}", domain_of(region))
}

/// Whether a lowercase host name is in Amazon's domain for the region.
pub(crate) fn is_host(host: &str, region: &str) -> bool {
    host.strip_suffix(domain_of(region))
        .is_some_and(|subdomain| subdomain.ends_with('.'))
}

fn domain_of(region: &str) -> &'static str {
    OTHER_DOMAINS
        .into_iter()
        .find(|&(prefix, _)| region.starts_with(prefix))
        .map_or(DEFAULT_DOMAIN, |(_, domain)| domain)
}
