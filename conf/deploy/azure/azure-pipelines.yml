# Builds the image and deploys it, with the steps of the deploy script. This pipeline has not been run.
# A run with the parameter `infrastructure` also deploys the templates and the API. Follow docs/azure/setup.md once, and then:
#
# 1. Create an Azure Resource Manager service connection `mainspring` with workload identity federation. Add its identity to the
#    operators' group. For runs with `infrastructure`, also give it Contributor and Role Based Access Control Administrator on the
#    resource group.
# 2. Create the environment `mainspring`, with your approvals.
# 3. Create a pipeline from this file, with the variables RESOURCE_GROUP, OPERATOR_GROUP_ID, OPERATOR_ADDRESSES, SITE_ADDRESSES,
#    SITE_DNS_NAME and ALERT_EMAIL. With a VPN, add the secret variable VPN_SHARED_KEY.
trigger:
  batch: true
  branches:
    include: [main]
pr: none

parameters:
  - name: infrastructure
    displayName: Also deploy the Bicep templates
    type: boolean
    default: false

pool:
  vmImage: ubuntu-latest

variables:
  deploy: conf/deploy/azure/deploy

stages:
  - ${{ if parameters.infrastructure }}:
      - stage: infrastructure
        jobs:
          - deployment: infrastructure
            environment: mainspring
            timeoutInMinutes: 120
            strategy:
              runOnce:
                deploy:
                  steps:
                    - checkout: self
                    - task: AzureCLI@2
                      displayName: Deploy the templates
                      inputs:
                        azureSubscription: mainspring
                        scriptType: bash
                        scriptLocation: inlineScript
                        inlineScript: $(deploy) infrastructure
                        keepAzSessionActive: true    # a gateway or a firewall takes longer than one login lasts
                      env:
                        VPN_SHARED_KEY: $(VPN_SHARED_KEY)

  - stage: image
    jobs:
      - job: image
        timeoutInMinutes: 120
        steps:
          - task: AzureCLI@2
            displayName: Build and push the image
            inputs:
              azureSubscription: mainspring
              scriptType: bash
              scriptLocation: inlineScript
              inlineScript: $(deploy) image $(Build.SourceVersion)

  - stage: broker
    jobs:
      - deployment: broker
        environment: mainspring
        timeoutInMinutes: 120
        strategy:
          runOnce:
            deploy:
              steps:
                - checkout: self
                - task: HelmInstaller@1
                - task: KubeloginInstaller@0
                - task: AzureCLI@2
                  displayName: Upgrade the broker
                  inputs:
                    azureSubscription: mainspring
                    scriptType: bash
                    scriptLocation: inlineScript
                    inlineScript: $(deploy) broker $(Build.SourceVersion)
                - task: AzureCLI@2
                  displayName: Import the dashboard
                  inputs:
                    azureSubscription: mainspring
                    scriptType: bash
                    scriptLocation: inlineScript
                    inlineScript: $(deploy) dashboard
                - ${{ if parameters.infrastructure }}:
                    - task: AzureCLI@2
                      displayName: Import the API
                      inputs:
                        azureSubscription: mainspring
                        scriptType: bash
                        scriptLocation: inlineScript
                        inlineScript: $(deploy) api
