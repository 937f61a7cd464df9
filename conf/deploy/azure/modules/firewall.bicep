// Azure Firewall. The nodes reach what AKS needs, the deployment's own services and `furtherHosts`, and listed sites reach port 8883.

param name string
param location string
param subnetId string
param nodePrefix string
param brokerAddress string
param siteAddresses string[]
param registryName string
param httpsHosts string[]
param furtherHosts { host: string, port: int }[]
param kafkaHost string
param mqttHosts string[]
param workspaceId string

resource address 'Microsoft.Network/publicIPAddresses@2023-09-01' = {
  name: '${name}-firewall'
  location: location
  sku: { name: 'Standard' }
  zones: ['1', '2', '3']
  properties: { publicIPAllocationMethod: 'Static', dnsSettings: { domainNameLabel: registryName } }
}

resource policy 'Microsoft.Network/firewallPolicies@2023-09-01' = {
  name: name
  location: location
  properties: { sku: { tier: 'Standard' }, dnsSettings: { enableProxy: true } }
}

var registryHost = '${registryName}${environment().suffixes.acrLoginServer}'
var furtherWebHosts = map(filter(furtherHosts, target => target.port == 443), target => target.host)
var webHosts = concat(httpsHosts, furtherWebHosts, [
  split(environment().authentication.loginEndpoint, '/')[2]
  registryHost
  '${registryName}.${location}.data${environment().suffixes.acrLoginServer}'
  '*.ingest.monitor.azure.com'
  '*.handler.control.monitor.azure.com'
])

var tcpTargets = concat(
  [{ name: 'event-hubs', hosts: [kafkaHost], port: 9093 }, { name: 'iot-hub', hosts: mqttHosts, port: 8883 }],
  map(
    filter(furtherHosts, target => target.port != 443),
    (target, i) => { name: 'further-${i}', hosts: [target.host], port: target.port }
  )
)
var tcpRules = map(tcpTargets, target => {
  ruleType: 'NetworkRule'
  name: target.name
  ipProtocols: ['TCP']
  sourceAddresses: [nodePrefix]
  destinationFqdns: target.hosts
  destinationPorts: [string(target.port)]
})

resource outbound 'Microsoft.Network/firewallPolicies/ruleCollectionGroups@2023-09-01' = {
  parent: policy
  name: 'outbound'
  properties: {
    priority: 200
    ruleCollections: [
      {
        ruleCollectionType: 'FirewallPolicyFilterRuleCollection'
        name: 'tcp'
        priority: 100
        action: { type: 'Allow' }
        rules: tcpRules
      }
      {
        ruleCollectionType: 'FirewallPolicyFilterRuleCollection'
        name: 'https'
        priority: 200
        action: { type: 'Allow' }
        rules: [
          {
            ruleType: 'ApplicationRule'
            name: 'aks'
            protocols: [{ protocolType: 'Http', port: 80 }, { protocolType: 'Https', port: 443 }]
            sourceAddresses: [nodePrefix]
            fqdnTags: ['AzureKubernetesService']
          }
          {
            ruleType: 'ApplicationRule'
            name: 'services'
            protocols: [{ protocolType: 'Https', port: 443 }]
            sourceAddresses: [nodePrefix]
            targetFqdns: webHosts
          }
        ]
      }
    ]
  }
}

resource inbound 'Microsoft.Network/firewallPolicies/ruleCollectionGroups@2023-09-01' = {
  parent: policy
  name: 'inbound'
  properties: {
    priority: 100
    // The group exists without sites too, so that a deployment with an empty list closes the port.
    ruleCollections: empty(siteAddresses)
      ? []
      : [
          {
            ruleCollectionType: 'FirewallPolicyNatRuleCollection'
            name: 'sites'
            priority: 100
            action: { type: 'DNAT' }
            rules: [
              {
                ruleType: 'NatRule'
                name: 'mqtts'
                ipProtocols: ['TCP']
                sourceAddresses: siteAddresses
                destinationAddresses: [address.properties.ipAddress]
                destinationPorts: ['8883']
                translatedAddress: brokerAddress
                translatedPort: '8883'
              }
            ]
          }
        ]
  }
  dependsOn: [outbound] // a policy takes one change at a time
}

resource firewall 'Microsoft.Network/azureFirewalls@2023-09-01' = {
  name: name
  location: location
  zones: ['1', '2', '3']
  properties: {
    sku: { name: 'AZFW_VNet', tier: 'Standard' }
    firewallPolicy: { id: policy.id }
    ipConfigurations: [{ name: 'main', properties: { subnet: { id: subnetId }, publicIPAddress: { id: address.id } } }]
  }
  dependsOn: [inbound]
}

resource diagnostics 'Microsoft.Insights/diagnosticSettings@2021-05-01-preview' = {
  scope: firewall
  name: 'rules'
  properties: {
    workspaceId: workspaceId
    logAnalyticsDestinationType: 'Dedicated'
    logs: [{ category: 'AZFWNetworkRule', enabled: true }, { category: 'AZFWApplicationRule', enabled: true }]
  }
}

output publicAddress string = address.properties.ipAddress
output publicHost string = address.properties.dnsSettings.fqdn
output policyName string = policy.name
